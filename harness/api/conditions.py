"""Defines the conditions that a step of a scenario can wait for or check."""

import enum
from typing import Annotated

from msgspec import Struct

from harness.api.background import BackgroundWork
from harness.api.options import Range

ALL = "all"
"""In `Condition.of`, this stands for all data nodes that no fault keeps down."""


class ConditionKind(enum.StrEnum):
    """What a condition requires. `make -C docs reference` copies the docstrings into the manual."""

    NEXT_WRITE = "next-write"
    """A client receives an acknowledgement. The next step follows at once."""
    NEW_PRIMARY = "new-primary"
    """Another node becomes the primary, or the same node is elected again."""
    VOTED = "voted"
    """A majority has reached the epoch (Raft's term) of a candidate, or there is a new primary."""
    CATCHING_UP = "catching-up"
    """The running node that is furthest behind makes progress."""
    REPLICAS_RECOVERED = "replicas-recovered"
    """All nodes except the last primary respond as replicas."""
    OVERDUE = "overdue"
    """The first write after a `quiet` injection has taken five times its usual latency, or a third of the
    system's shortest timeout has elapsed."""
    TRIGGERED = "triggered"
    """A node has reached the trigger of the named injection, and the fault has been injected."""
    BACKING_UP = "backing-up"
    """The named backup, which a parallel step takes, has run for a random part of the time that the previous
    backup took."""

    ACKNOWLEDGED = "acknowledged"
    """This many writes were invoked and acknowledged."""
    TRIED = "tried"
    """Any one of these is true: this many writes were acknowledged, clients attempted writes for `seconds`, or the
    primary that `of` names stepped down."""
    STORED_ALONE = "stored-alone"
    """The named primary acknowledged a write, or flushed one that no replica has. If its offsets show neither, it
    had `seconds` to do so, and twice the latency of its slowest write before the faults."""
    SUCCESSOR = "successor"
    """A node other than the named ones acknowledged `count` writes."""
    REPLACED = "replaced"
    """A node other than the named ones became the primary in a later epoch."""
    REPLACED_IF_SAFE = "replaced-if-safe"
    """As `replaced`, but without a failover the scenario is not applicable, because a system may refuse a failover
    that could lose writes."""
    RETURNED = "returned"
    """The named nodes still have their disks, and clients attempted `count` writes on them."""
    RAN = "ran"
    """The named nodes have answered status requests for `seconds`, or else any node acknowledged `count`
    writes."""
    CAUGHT_UP = "caught-up"
    """The named nodes have what the primary had when the period began. An erased node must also be able to
    vote. For a check, the period begins by default at the last heal."""
    RESTORED = "restored"
    """The named nodes report that they have their data back. If no node has reported whether it does after they
    have answered for `seconds`, the event is not tested."""
    REBUILDING = "rebuilding"
    """The named node has restarted, or has been silent for `seconds`, but has not yet recovered its data.
    A node that does not yet count for a failover must also lag by less than two seconds to have recovered it."""
    CHECKPOINTED = "checkpointed"
    """The nodes completed `count` checkpoints or snapshots. The adapter must be able to count them."""
    SNAPSHOT_RECEIVED = "snapshot-received"
    """The nodes received `count` snapshots from other nodes. The adapter must be able to count them."""
    LOG_TRUNCATED = "log-truncated"
    """The nodes truncated their logs `count` times. The adapter must be able to count that."""
    OUT_OF_ROOM = "out-of-room"
    """The full disk of the named injection made the server exit, or refuse or block writes. If it refused the
    server some space but writes continue, the scenario is not applicable. If `count` writes needed no space, the
    event is not tested."""
    STORED_AGAIN = "stored-again"
    """After the named disk fault, `count` writes were acknowledged and each of its nodes caught up. A node may
    instead exit, answer for `seconds`, or hang for `ready_s` more. A restart in progress is not enough."""
    TORN = "torn"
    """Power cuts tore this many writes. If the backend cannot wait for such a write, or the server makes none,
    the event is not tested."""
    SHORTENED = "shortened"
    """Full disks shortened this many writes. If the backend cannot show such a write, or the server leaves none,
    the event is not tested."""

    TOOK_EFFECT = "took-effect"
    """The named injection took effect on at least `count` targets."""
    NEEDED_ROOM = "needed-room"
    """The server needed more space while the named injection kept its disk full. If it acknowledged `count`
    writes without needing any, the scenario is not applicable."""
    INTERRUPTED = "interrupted"
    """The named backup was still running when another fault crashed its node. Otherwise, the event is not
    tested."""
    JUST_VOTED = "just-voted"
    """No write was acknowledged until the named injection ended, which indicates that it came right after a vote.
    Otherwise, the scenario is not applicable."""
    LONGER_LOG = "longer-log"
    """The primary that the named injection isolated left more writes unanswered in the first `seconds` than its
    successor acknowledged. If the successor acknowledged more, the scenario is not applicable."""
    KEPT_WAITING = "kept-waiting"
    """The named injection delayed a write, but for less than `seconds`. If it delayed none, the scenario is not
    applicable."""


EVENTS = (
    ConditionKind.NEXT_WRITE,
    ConditionKind.NEW_PRIMARY,
    ConditionKind.VOTED,
    ConditionKind.CATCHING_UP,
    ConditionKind.REPLICAS_RECOVERED,
    ConditionKind.OVERDUE,
    ConditionKind.TRIGGERED,
    ConditionKind.BACKING_UP,
)
"""The conditions that describe a moment. A step can wait for them, but cannot check them afterwards."""

AFTER_HEAL = (
    ConditionKind.TOOK_EFFECT,
    ConditionKind.NEEDED_ROOM,
    ConditionKind.INTERRUPTED,
    ConditionKind.JUST_VOTED,
    ConditionKind.LONGER_LOG,
    ConditionKind.KEPT_WAITING,
)
"""The conditions that describe one whole injection. A step can check them after its heal, but not wait for
them."""

TOTALS = (ConditionKind.TORN, ConditionKind.SHORTENED)
"""The conditions that add up the effects of earlier injections. A step can check them, but not wait for them."""

SAMPLED = (
    ConditionKind.STORED_ALONE,
    ConditionKind.STORED_AGAIN,
    ConditionKind.RESTORED,
    ConditionKind.REPLACED,
    ConditionKind.REPLACED_IF_SAFE,
    ConditionKind.RAN,
    ConditionKind.CAUGHT_UP,
    ConditionKind.REBUILDING,
)
"""The conditions that need regular samples of the nodes' status."""

COUNTED_WORK = {
    ConditionKind.CHECKPOINTED: BackgroundWork.CHECKPOINT,
    ConditionKind.SNAPSHOT_RECEIVED: BackgroundWork.SNAPSHOT_TRANSFER,
    ConditionKind.LOG_TRUNCATED: BackgroundWork.LOG_TRUNCATION,
}
"""The conditions on background work, each with the kind of work that it counts."""


class Condition(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A statement about a period of a run.

    The period ends at the present. Unless `since` or `after` is given, it begins when the step began to wait. For
    a check, it begins when the first injection in `of` took effect, or else with the run.
    """

    kind: ConditionKind
    of: tuple[str, ...] = ()
    """The names of the injections whose targets the condition is about."""
    since: str | None = None
    """The name of an injection. The period begins when it took effect."""
    after: str | None = None
    """The name of an injection. The period begins when it was healed."""
    count: Annotated[int, Range(least=1, most=10**9)] = 1
    seconds: Annotated[float, Range(least=0, most=3600)] = 0.0

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all injections to which the condition refers."""
        return tuple(name for name in (*self.of, self.since, self.after) if name and name != ALL)
