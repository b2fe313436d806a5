"""Defines the table of choices. A `Combination` has one value for each choice, and describes one round of faults.

`Table.combinations` lists those that can be tested on a cluster. The rules in `_RULES` exclude the others, and
know only the contract and what the adapter and the backend can do. No rule may name a particular server or bug.

Invariants
----------

- A round begins and ends with all nodes running and caught up, so the rules need not consider earlier rounds.
- A round destroys at most one copy of a write, and only if the guarantee covers that. A removed member counts
  as a destroyed copy. A restore destroys all copies, but only after the cluster has recovered from the fault.
- A round never upgrades the first node, so the versions are mixed after the upgrade of any other.
- If an operator promotes a replica, no copy on any replica has been destroyed or lost from memory in that round.
"""

import enum
import itertools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from harness.api.background import Level
from harness.api.contract import Contract, Failover
from harness.api.events import Medium
from harness.api.fault_scenario import without_spare_member, without_successor
from harness.api.runbook import POWER_CUT, PROMOTE
from harness.scenario.builtin.mixed_versions import STOP
from harness.scenario.builtin.storage import elects_node_with_all_writes

KILL = "kill"
ERASE = "disk-loss"
BACKUP = "backup"
RESTORE = "restore"
REMOVE = "remove-member"


class Harm(enum.Enum):
    """What a fault does to its targets. The rules and the steps treat all faults with the same harm alike."""

    CRASH = enum.auto()
    """The server is down until the heal."""
    ABSENCE = enum.auto()
    """The server keeps its state, but the other nodes get no answer from it."""
    HINDRANCE = enum.auto()
    """The server keeps running, and may keep its role."""
    DISK_ERROR = enum.auto()
    """A request to the disk fails. A correct server may then refuse to work until it is restarted."""
    DESTRUCTION = enum.auto()
    """Even a correct server loses acknowledged writes from its disk."""
    OTHER = enum.auto()
    """The fault has a target of its own, as a switchover has."""


@dataclass(frozen=True, eq=False)
class Fault:
    """A value of the choice `fault`. `name` and `options` are those of the step that injects it."""

    label: str
    name: str
    harm: Harm
    options: Mapping[str, Any] = field(default_factory=dict)
    has_one_target: bool = False
    target: str | None = None
    """The target of a fault whose harm is `OTHER`."""

    def __str__(self) -> str:
        return self.label


TORN_WRITE = Fault("torn-write", POWER_CUT, Harm.CRASH, {"tear": True})

FAULTS = (
    Fault("kill", KILL, Harm.CRASH, {"keep_coordinator": True}),
    Fault("stop", STOP, Harm.CRASH),
    Fault("power-cut", POWER_CUT, Harm.CRASH),
    TORN_WRITE,
    Fault("pause", "pause", Harm.ABSENCE),
    Fault("partition", "partition", Harm.ABSENCE, {"shape": "isolated", "brief": True}),
    Fault("flush-stall", "flush-stall", Harm.HINDRANCE),
    Fault("flush-error", "flush-error", Harm.DISK_ERROR),
    Fault("disk-full", "disk-full", Harm.DISK_ERROR, {"within_s": 4}),
    Fault("damaged-record", "bit-rot", Harm.DESTRUCTION, {"record": True}, has_one_target=True),
    Fault("erased-disk", ERASE, Harm.DESTRUCTION, has_one_target=True),
)


class Moment(enum.StrEnum):
    """When the fault begins."""

    AT_ONCE = "at-once"
    BEFORE_FLUSH = "before-flush"
    BACKGROUND_WORK = "background-work"
    CATCH_UP = "catch-up"
    ELECTION = "election"
    BACKUP = "backup"
    MEMBER_CHANGE = "member-change"
    MIXED_VERSIONS = "mixed-versions"


class Target(enum.StrEnum):
    """The nodes that the fault affects."""

    PRIMARY = "primary"
    REPLICA = "replica"
    LAST_REPLICA = "last-replica"
    """A replica that each write needs, because all spare replicas are down."""
    REPLICAS = "replicas"
    MINORITY = "minority"
    """Only for a system without a primary."""
    ALL = "all"


class Duration(enum.StrEnum):
    """Whether the fault ends before the system's shortest timeout, or after its longest."""

    SHORT = "short"
    LONG = "long"


class Past(enum.StrEnum):
    """What the target has gone through just before the fault."""

    NOTHING = "nothing"
    RESTART = "restart"
    FAILOVER = "failover"
    REBUILD = "rebuild"


class Sequel(enum.StrEnum):
    """What follows the fault."""

    HEAL = "heal"
    FAILOVER = "failover"
    POWER_CUT = "power-cut"
    OTHER_COPIES_LOST = "other-copies-lost"


class Combination(NamedTuple):
    """One value for each choice. The names of the fields are those that scenario files and reports show."""

    fault: Fault
    moment: Moment
    target: Target
    duration: Duration
    past: Past
    follows: Sequel
    thresholds: Level | None
    """None if the levels do not differ for this system."""

    @property
    def replaces_primary(self) -> bool:
        """Whether the round may replace the primary, if necessary by a promotion."""
        if self.past is Past.FAILOVER or self.moment is Moment.ELECTION or self.fault.harm is Harm.OTHER:
            return True
        return self.follows in (Sequel.FAILOVER, Sequel.OTHER_COPIES_LOST)

    @property
    def destroys_copy(self) -> bool:
        """Whether a node loses acknowledged writes from its disk, apart from a primary that is replaced."""
        if self.fault.harm is Harm.DESTRUCTION or self.past is Past.REBUILD:
            return True
        return self.moment is Moment.MEMBER_CHANGE

    @property
    def affects_primary(self) -> bool:
        """Whether the primary is among the targets."""
        return self.target in (Target.PRIMARY, Target.ALL)


@dataclass(frozen=True)
class Table:
    """The values that a cluster allows."""

    contract: Contract
    injectable: frozenset[str]
    """The names of the faults that the steps may inject, even if only to prepare the round's own fault."""
    faults: tuple[Fault, ...]
    moments: tuple[Moment, ...]
    levels: tuple[Level | None, ...]
    can_log: bool
    """Whether a run can have a disk log."""

    @cached_property
    def combinations(self) -> Sequence[Combination]:
        """All combinations that the rules allow."""
        faults = [fault for fault in self.faults if fault.name in self.injectable]
        crossed = itertools.product(faults, self.moments, Target, Duration, Past, Sequel, [None])
        allowed = list(map(Combination._make, crossed))
        for rule in _RULES:
            allowed = [row for row in allowed if rule(row, self)]
        return [
            Combination._make((*row[:-1], level))
            for level in self.levels
            for row in allowed
            if not (level is Level.HIGH and row.moment is Moment.BACKGROUND_WORK)
        ]

    @cached_property
    def is_manual(self) -> bool:
        """Whether only an operator replaces the primary."""
        return self.contract.failover.kind is Failover.MANUAL

    @cached_property
    def can_fail_over(self) -> bool:
        """Whether a round can take the primary down, and have it replaced."""
        contract = self.contract
        if not contract.has_primary or len(contract.nodes) < 2 or KILL not in self.injectable:
            return False
        if self.is_manual:
            return PROMOTE in self.injectable
        return not without_successor(contract)

    @cached_property
    def can_lose_voter(self) -> bool:
        """Whether the other nodes can elect a primary. A node that has lost its data may be unable to vote."""
        return not self.contract.holds_elections or self.contract.elects(self.contract.nodes[1:])

    @cached_property
    def survives_loss_of_copy(self) -> bool:
        """Whether each write is on a second disk, and whether the next primary is certain to have it."""
        copies = self.contract.copies
        if copies.count < 2 or copies.replica_storage is Medium.MEMORY or KILL not in self.injectable:
            return False
        return self.can_fail_over if self.is_manual else elects_node_with_all_writes(self.contract)

    @cached_property
    def can_rebuild_replica(self) -> bool:
        """Whether a replica may be erased while the primary runs."""
        contract = self.contract
        has_replica = contract.has_primary and len(contract.nodes) > 1
        is_covered = contract.storage.tolerates_erasure and self.can_lose_voter
        return has_replica and is_covered and ERASE in self.injectable

    @cached_property
    def can_remove_replica(self) -> bool:
        """Whether a replica may be removed, and added again as an empty member."""
        has_replica = self.contract.has_primary and len(self.contract.nodes) > 1
        return has_replica and REMOVE in self.injectable and not without_spare_member(self.contract)

    @cached_property
    def can_interrupt_replica_flush(self) -> bool:
        """Whether each write waits for a flush on a replica, and whether a crash can wait for that flush."""
        copies = self.contract.copies
        waits_for_flush = copies.count > 1 and copies.replica_storage is Medium.DISK
        return waits_for_flush and Moment.BEFORE_FLUSH in self.moments

    @cached_property
    def can_lag(self) -> bool:
        """Whether a replica can be taken down while writes continue."""
        return self.contract.has_primary and self.contract.spare > 0 and KILL in self.injectable


def _allows_fault(row: Combination, table: Table) -> bool:
    contract = table.contract
    if row.fault.has_one_target and row.target in (Target.REPLICAS, Target.ALL):
        return False
    if row.fault.name == "partition" and len(contract.nodes) == 1:
        return False
    match row.fault.harm:
        case Harm.DISK_ERROR:
            leaves_no_copy = row.target is Target.ALL and contract.copies.resync_invalidates_copy
            return POWER_CUT in table.injectable and not leaves_no_copy
        case Harm.DESTRUCTION:
            return _allows_destruction(row, table)
        case Harm.OTHER:
            is_plain = row.moment is Moment.AT_ONCE and row.follows in (Sequel.HEAL, Sequel.POWER_CUT)
            return is_plain and row.target is (Target.PRIMARY if contract.has_primary else Target.MINORITY)
    return True


def _allows_destruction(row: Combination, table: Table) -> bool:
    storage = table.contract.storage
    if row.fault.name == ERASE:
        is_covered = storage.tolerates_erasure
    else:
        is_covered = storage.tolerates_damage and KILL in table.injectable
    if not (is_covered and table.contract.has_primary and table.can_lose_voter):
        return False
    if row.moment is Moment.ELECTION:
        return False
    if row.target is Target.REPLICA and row.follows is Sequel.HEAL:
        return True
    if not table.survives_loss_of_copy:
        return False
    if row.target is Target.PRIMARY and table.is_manual:
        # A damaged node may refuse to work until it is rebuilt from a successor, which must not need that node.
        can_return = row.fault.name == ERASE or not without_successor(table.contract)
        return row.follows is Sequel.FAILOVER and can_return
    if row.target is Target.PRIMARY:
        return True
    # Nodes that hold elections must wait for the intact copy by themselves. An operator would promote too early.
    return row.follows is not Sequel.FAILOVER and not (
        row.follows is Sequel.OTHER_COPIES_LOST and table.is_manual
    )


def _allows_moment(row: Combination, table: Table) -> bool:
    if row.fault is TORN_WRITE:
        return row.moment is Moment.BEFORE_FLUSH
    match row.moment:
        case Moment.BEFORE_FLUSH | Moment.BACKGROUND_WORK:
            return row.fault.name in (KILL, POWER_CUT)  # only these can wait for a system call
        case Moment.CATCH_UP:
            return table.can_lag and row.target is not Target.LAST_REPLICA
        case Moment.ELECTION:
            has_voters = len(table.contract.nodes) > 2 and (table.is_manual or table.contract.holds_elections)
            is_simple = row.past is not Past.REBUILD and row.follows in (Sequel.HEAL, Sequel.POWER_CUT)
            return table.can_fail_over and has_voters and is_simple and row.target is not Target.LAST_REPLICA
        case Moment.BACKUP:
            return table.contract.has_primary and table.injectable >= {BACKUP, RESTORE}
        case Moment.MEMBER_CHANGE:
            return table.can_remove_replica and _allows_missing_member(row, table)
        case Moment.MIXED_VERSIONS:
            return STOP in table.injectable
    return True


def _allows_missing_member(row: Combination, table: Table) -> bool:
    """The removed member is the round's destroyed copy, and the others may be too few to replace the primary."""
    if row.fault.harm in (Harm.DESTRUCTION, Harm.DISK_ERROR):  # a node with a failed disk may need a rebuild
        return False
    if row.target is Target.LAST_REPLICA or row.follows not in (Sequel.HEAL, Sequel.POWER_CUT):
        return False
    if row.target is Target.REPLICA and len(table.contract.nodes) < 3:
        return False
    spares_primary = not row.affects_primary and row.follows is Sequel.HEAL
    return spares_primary or table.survives_loss_of_copy


def _allows_target(row: Combination, table: Table) -> bool:
    contract = table.contract
    if not contract.has_primary:
        return row.target in (Target.MINORITY, Target.ALL)
    match row.target:
        case Target.PRIMARY:
            return True
        case Target.LAST_REPLICA:
            return table.can_lag and contract.copies.count > 1
        case Target.REPLICAS:
            return len(contract.nodes) > 2
        case Target.MINORITY:
            return False
    return len(contract.nodes) > 1


def _allows_past(row: Combination, table: Table) -> bool:
    match row.past:
        case Past.RESTART:
            return KILL in table.injectable
        case Past.FAILOVER:
            return table.can_fail_over
        case Past.REBUILD:
            return table.can_rebuild_replica and row.target is not Target.PRIMARY
    return True


def _allows_sequel(row: Combination, table: Table) -> bool:
    copies = table.contract.copies
    takes_down = row.fault.harm not in (Harm.ABSENCE, Harm.HINDRANCE)
    match row.follows:
        case Sequel.POWER_CUT:
            is_on_a_disk = table.contract.has_primary or copies.replica_storage is Medium.DISK
            return POWER_CUT in table.injectable and is_on_a_disk
        case Sequel.FAILOVER if not table.can_fail_over or row.target is Target.ALL:
            return False
        case Sequel.FAILOVER if row.target is Target.PRIMARY:
            # The primary must stay down until the election, which needs a timeout.
            return table.is_manual or row.duration is Duration.LONG or not takes_down
        case Sequel.FAILOVER:
            return not (takes_down and copies.replica_storage is Medium.MEMORY)
        case Sequel.OTHER_COPIES_LOST if not table.survives_loss_of_copy or row.target is Target.ALL:
            return False
        case Sequel.OTHER_COPIES_LOST if table.is_manual:
            can_destroy = table.can_rebuild_replica and POWER_CUT in table.injectable
            return can_destroy and row.target is not Target.PRIMARY
    return True


def _keeps_quorum(row: Combination, table: Table) -> bool:
    """A cluster whose quorum shrinks needs an operator if a round affects more than one node at a time."""
    if not table.contract.copies.quorum_shrinks:
        return True
    if row.moment is Moment.ELECTION or row.follows is Sequel.POWER_CUT:
        return False
    if row.target is Target.PRIMARY:
        return row.moment is not Moment.CATCH_UP and row.past is not Past.RESTART
    return row.target is Target.REPLICA and row.follows is Sequel.HEAL


_RULES: Sequence[Callable[[Combination, Table], bool]] = (
    _allows_target,
    _allows_moment,
    _allows_past,
    _allows_sequel,
    _allows_fault,
    _keeps_quorum,
)
