"""Classifies a loss without reports, in a mode that promises copies on several nodes.

The holders of the write are unknown, so the rules work with bounds on them. The node that acknowledged the write
*certainly* held it, and so did the members of the sync set. A node *may* have held it if the write could reach
that node in time. A system that keeps its promise had one of the *holder sets* between these bounds. A loss is

- **forbidden** if no holder set has an excuse. Without any holder set, the write had too few copies;
- **permitted** if a holder set has an excuse, and evidence shows that this excuse is what happened;
- **unproved** otherwise.

A primary that lacks the write shows that it never held the write, unless it has crashed in between. The crash may
have cost it a copy that it had confirmed, and no contract permits that.
"""

from collections.abc import Iterator

from checkers.evidence.incidents import crashed
from checkers.evidence.reach import Nodes
from checkers.evidence.terms import Promotion
from checkers.evidence.text import names
from checkers.losses.classification import Breach, Classification, LossStatus, forbidden, permitted, unproved
from checkers.losses.unreported import UnreportedLoss
from harness.api import Medium, Permit
from harness.text import plural

PROMOTIONS = 8
"""At most this many promotions are examined for one write. That bounds the cost if a long run loses everything."""


def classify(loss: UnreportedLoss) -> Classification:
    """Classify the loss of a write."""
    promise = f"the contract promises copies {loss.contract.promise}"
    if not loss.holder_sets:
        return forbidden(Breach.COPY_REMAINED, f"{promise}, but the write could not reach enough nodes")
    doubt = None
    for excuse in _excuses(loss):
        if excuse.status is LossStatus.PERMITTED:
            return excuse
        doubt = doubt or excuse
    if doubt:
        return doubt
    if loss.degraded:
        promise = "a degraded acknowledgement promises the primary's own disk"
    gone = loss.destroyed(loss.node)
    destruction = f"{_destruction(gone)}, but of no other node" if gone else "no fault destroyed a copy"
    return forbidden(Breach.COPY_REMAINED, f"{promise}; {destruction}")


def _excuses(loss: UnreportedLoss) -> Iterator[Classification]:
    """Yield the excuses that some holder set has. Each stays unproved unless evidence shows it."""
    intact = loss.intact_holders()
    if not all(intact):
        yield _destroyed(loss)
    yield from filter(None, (_promoted(loss, promotion) for promotion in loss.promotions[:PROMOTIONS]))
    if more := len(loss.promotions[PROMOTIONS:]):
        yield unproved(f"{plural(more, 'further promotion')} came before any later write survived")
    gave_up = not loss.run.reports or any(each.gave_up_on for each in loss.facts.lineage.elections.values())
    if (
        Permit.GAVE_UP_ON_PRIMARY in loss.contract.permits
        and gave_up
        and loss.deposed
        and min(map(len, intact)) == 1
    ):
        reason = "one holder was left, and an election may give up on that node"
        shown = _left(loss) == {loss.node} and loss.successor != loss.node
        yield permitted(Permit.GAVE_UP_ON_PRIMARY, reason) if shown else unproved(reason)


def _destroyed(loss: UnreportedLoss) -> Classification:
    """Classify a write of which faults have destroyed every copy in some holder set."""
    gone = loss.destroyed(loss.node)
    if loss.degraded and loss.node in gone:
        return permitted(Permit.HOLDERS_DISKS_LOST, f"the write was degraded, and {_destruction(gone)}")
    if loss.shrunk and loss.node in gone:
        return permitted(Permit.HOLDERS_DISKS_LOST, f"members had left the quorum, and {_destruction(gone)}")
    if left := _left(loss):
        return unproved(f"{_destruction(gone)}, but {names(left - gone or left)} may have kept a copy")
    disks = {each.node for each in loss.facts.destructions if each.disk and each.until_ns >= loss.call_ns}
    unflushed = loss.contract.medium is Medium.MEMORY and not gone <= disks
    permit = Permit.UNFLUSHED_COPIES_LOST if unflushed else Permit.HOLDERS_DISKS_LOST
    return permitted(permit, f"{_destruction(gone)}, and no other node held the write")


def _left(loss: UnreportedLoss) -> Nodes:
    """Return the nodes that may have held the write at its horizon."""
    never = frozenset(
        node
        for node in loss.contract.nodes
        if (at_ns := loss.lacked_ns(node)) and node not in crashed(loss.run, loss.call_ns, at_ns)
    )
    return loss.reach.left(loss.node, loss.call_ns, loss.horizon_ns, without=never)


def _promoted(loss: UnreportedLoss, promotion: Promotion) -> Classification | None:
    """Return what a promotion excuses, or None if the operator must have found the write in every holder set."""
    asked, intact = promotion.compared | {promotion.node}, loss.intact_holders(promotion.until_ns)
    if all(asked & holders for holders in intact):
        forgotten = (
            promotion.node in crashed(loss.run, promotion.until_ns, loss.call_ns) and promotion.epoch is None
        )
        if forgotten and promotion.until_ns < loss.call_ns and len(intact[0]) < len(loss.contract.nodes):
            return unproved(f"{promotion}; that node crashed, and another one may have continued its history")
        return None
    later = promotion.shown and promotion.until_ns >= loss.call_ns
    if later and asked.isdisjoint(loss.reach.left(loss.node, loss.call_ns, promotion.until_ns)):
        return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{promotion}, which the write could not reach")
    lacked_ns = loss.lacked_ns(promotion.node, promotion.until_ns)
    if lacked_ns is None or not promotion.shown:
        return unproved(f"{promotion}; nothing shows whether that node held the write")
    if suspects := asked & crashed(loss.run, loss.call_ns, lacked_ns) & frozenset().union(*intact):
        return unproved(f"{promotion}; {names(suspects)} had crashed, and may have lost a confirmed copy")
    return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{promotion}, which did not hold the write")


def _destruction(gone: Nodes) -> str:
    return f"faults destroyed or damaged the data of {names(gone)}"
