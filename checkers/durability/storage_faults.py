"""Finds the storage fault that can have caused the loss of a write, for contracts that do not tolerate it.

A node whose disk was damaged or erased has forgotten writes. If the system does not notice that, the node can lose
a write of which an intact copy remained, but only in these ways:

- The node had the write, forgot it, and was the primary afterwards.
- The node had the write, forgot it, and was able to vote when another primary was chosen automatically.
- The node helped to acknowledge the write while a former primary was still away, and that primary then replaced
  the log. The node had forgotten that primary's epoch.

A fault on a node that the write did not need, or after the write was gone, therefore explains nothing. Neither
does a fault on a replica while the primary keeps its role. `black_box` defines *holder set*, *horizon* and
*successor*.
"""

from collections.abc import Collection

from checkers.durability.black_box_evidence import BlackBoxLoss
from checkers.durability.classification import Match
from checkers.evidence.fault_effects import FOREVER, crashed_nodes
from checkers.evidence.restarts import restarts_of
from harness.api.checker import Effect, Failover, Injection


def find_cause(loss: BlackBoxLoss, effects: Collection[Effect]) -> Match | None:
    """Return the last injection with one of the effects that can have caused the loss, and the affected node."""
    holders = {node for _, nodes in loss.holder_sets for node in nodes}
    for fault in reversed(loss.contract.storage.untolerated(loss.facts.injections)):
        if fault.has_effect(*effects):
            for node in sorted(holders.intersection(fault.targets)):
                if _forgot_write(loss, fault, node) or _forgot_epoch(loss, fault, node):
                    return Match(node=node, injection=fault)
    return None


def _forgot_write(loss: BlackBoxLoss, fault: Injection, node: str) -> bool:
    erased = fault.has_effect(Effect.DISK_LOST)
    if fault.from_ns > loss.horizon_ns:
        # Damage can remove an old entry from the final state, although later entries survive.
        return not erased and node == loss.facts.final_primary and not _was_missing_before(loss, fault)
    if (fault.injected_ns or FOREVER) < loss.call_ns and (
        erased or not _found_damage_later(loss, fault, node)
    ):
        return False
    return not _was_missing_before(loss, fault) and _had_a_say(loss, fault, node)


def _found_damage_later(loss: BlackBoxLoss, fault: Injection, node: str) -> bool:
    """Return whether the node first restarted after the write. It may then drop all that follows the damage."""
    damaged_ns = (fault.injected_ns or fault.from_ns) + 1
    restarts = restarts_of(loss.facts, node)
    restarted = any(damaged_ns <= (restart.until_ns or FOREVER) < loss.call_ns for restart in restarts)
    return not restarted and node in crashed_nodes(loss.facts, loss.call_ns, loss.horizon_ns)


def _was_missing_before(loss: BlackBoxLoss, fault: Injection) -> bool:
    """Return whether the node that acknowledged the write evidently lacked it before the fault."""
    if loss.origin is None or loss.contract.reads.stale_reads:
        return False
    lacked_ns = loss.lacked_ns(loss.origin, loss.existed_ns) or FOREVER
    return lacked_ns < min(fault.from_ns, loss.successor_ns)


def _had_a_say(loss: BlackBoxLoss, fault: Injection, node: str) -> bool:
    """Return whether the node was a primary between the fault and the horizon, or may have chosen one."""
    since_ns = max(fault.from_ns, loss.call_ns)
    terms = [
        term for term in loss.terms.terms if term.last_ns > since_ns and term.first_ns <= loss.horizon_ns
    ]
    if node == loss.successor or any(term.node == node and term.first_ns > since_ns for term in terms):
        return True
    if loss.contract.failover.kind is Failover.MANUAL or not loss.deposed:
        return False
    elections_ns = (
        term.first_ns for term in terms if term.node == loss.successor and term.first_ns > since_ns
    )
    elected_ns = max(elections_ns, default=loss.horizon_ns)
    affected_ns = min(elected_ns, max(since_ns, fault.injected_ns or 0))
    return loss.successor is None or node in loss.reach.reached(loss.successor, affected_ns, elected_ns)


def _forgot_epoch(loss: BlackBoxLoss, fault: Injection, node: str) -> bool:
    returned_ns = fault.healing_ns or FOREVER
    if loss.contract.failover.kind is Failover.MANUAL or loss.successor is None or returned_ns > loss.call_ns:
        return False
    return loss.successor not in loss.reach.reached(node, returned_ns, loss.existed_ns)
