"""What a run observes about its own course, apart from the history, the injections and the node events."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Self

from msgspec import Struct

from harness.api.background import BackgroundWork
from harness.api.capabilities import CrashPoint
from harness.api.configuration import OmittedSetting, ServerSetting
from harness.api.injection import Injection
from harness.api.interfaces import Corruption, Inspection, ServerOrigin
from harness.api.machine import UnexpectedExit
from harness.api.server_failures import Absence
from harness.api.system import Repair, Role


class Saturation(Struct, frozen=True, kw_only=True):
    """A period in which the harness, rather than the system, limited the rate of operations.

    For `seconds`, the clients invoked `rate` operations per second. `cpu` is the fraction of that time in which
    the clients' thread was running. It spent nearly all the remaining time waiting for a CPU.
    """

    seconds: float
    rate: int
    cpu: float


class Lag(Struct, frozen=True, kw_only=True):
    """How long faults kept writes from a replica, until they were healed or the primary crashed."""

    seconds: float
    isolated: bool
    """True if the primary was isolated. Otherwise a replica was slow, unreachable or down."""


class Rpo(Struct, frozen=True, kw_only=True):
    """The lost acknowledged writes: their number, their size, and the time span that they cover.

    If separate faults lost writes at different times, `seconds` is the longest of those spans.
    """

    operations: int = 0
    bytes: int = 0
    seconds: float = 0.0
    lag: Lag | None = None
    """None if no fault hindered the replication during that span, and for a system without a primary."""


class PartialWrites(Struct, frozen=True, kw_only=True):
    """How many writes reached a disk only in part."""

    torn: int | None
    """The writes that power cuts tore. None if the backend cannot tear an append."""
    short: int | None
    """The writes that full disks shortened. None if no disk was filled, or if the backend cannot count them."""
    intended: bool
    """Whether a power cut had the option `tear`."""


class WorkCount(Struct, frozen=True):
    """How often nodes completed a kind of background work while they had a role."""

    kind: BackgroundWork
    role: Role
    count: int


class BackgroundTally(Struct, frozen=True, kw_only=True):
    """The background work of the servers while the clients ran."""

    counts: tuple[WorkCount, ...] = ()
    counted: tuple[BackgroundWork, ...] = ()
    """The kinds of work that Acked can count on this system."""
    uncounted: tuple[BackgroundWork, ...] = ()
    """The other kinds of work that the system has."""
    operations: Mapping[str, int] = {}
    """How often each of the adapter's background operations succeeded."""
    operation_errors: Mapping[str, str] = {}
    """One error of each such operation that failed at least once."""

    @classmethod
    def sum_of(cls, tallies: Sequence[Self]) -> Self:
        """Add up the tallies of several runs."""
        totals = Counter[tuple[BackgroundWork, Role]]()
        operations = Counter[str]()
        errors: dict[str, str] = {}
        for tally in tallies:
            totals.update({(work.kind, work.role): work.count for work in tally.counts})
            operations.update(tally.operations)
            errors = {**tally.operation_errors, **errors}
        counted = {kind for tally in tallies for kind in tally.counted}
        uncounted = {kind for tally in tallies for kind in tally.uncounted}
        return cls(
            counts=tuple(WorkCount(kind, role, count) for (kind, role), count in sorted(totals.items())),
            counted=tuple(kind for kind in BackgroundWork if kind in counted),
            uncounted=tuple(kind for kind in BackgroundWork if kind in uncounted),
            operations=dict(sorted(operations.items())),
            operation_errors=errors,
        )

    def count(self, kind: BackgroundWork, role: Role | None = None) -> int:
        """Return how often a kind of work was done in one role, or by default in any role."""
        return sum(work.count for work in self.counts if work.kind is kind and role in (None, work.role))


class RunState(Struct, kw_only=True):
    """How far a run got. The run fills this in as it proceeds, and checkers must not change it.

    Times are nanoseconds since the run began, or None if it never reached that point. The clients ran from
    `started_ns` to `stopped_ns`.
    """

    version: str = ""
    """The version that the server reported; empty if it reported none."""
    server: ServerOrigin | None = None
    """Where the initial primary's server binary came from, if known."""
    settings: tuple[ServerSetting, ...] = ()
    """The initial primary's settings that affect durability, and the settings that Acked itself needs."""
    saturation: Saturation | None = None
    """None if the harness never limited the rate of operations. Always None in a simulation."""
    auto_da_alloc: bool | None = None
    """Whether the disks had this mount option. None unless they were ext4 disks that could lose power."""
    partial_writes: PartialWrites | None = None
    """None in a simulation, and if the run had neither a power cut nor a full disk."""
    background: BackgroundTally | None = None
    """None if the clients never ran, and in a record of release 0.7."""
    skipped: str | None = None
    """Why the run was skipped, such as a missing capability."""
    unsupported: bool = False
    """True if the run was skipped because its backend or its adapter can never run it, on any host."""
    interrupted: bool = False
    error: str | None = None
    """The message of an error in the harness or on a node."""
    error_type: str = ""
    """The class of that error, for its key. It is "TimeoutError" for every error that a timeout caused."""
    warnings: tuple[str, ...] = ()
    """Problems that do not affect the verdict, such as a failed teardown."""
    caveats: tuple[str, ...] = ()
    """Those `warnings` that say what Acked ignored or changed in the user's configuration."""
    omitted_settings: tuple[OmittedSetting, ...] = ()
    """The settings that keep the run from passing unless its scenario accepts their omission."""
    repairs: tuple[Repair, ...] = ()
    """The operator's actions that the adapter performed so that nodes could start or rejoin, in time order."""
    unexpected_exits: tuple[UnexpectedExit, ...] = ()
    """The system's processes that exited without being killed by a fault."""
    crash_points: tuple[CrashPoint, ...] = ()
    """The file operations of the servers. Empty unless `trace_files` or a fault made Acked trace them."""
    started_ns: int | None = None
    stopped_ns: int | None = None
    final_cut_ns: int = 0
    """The time at which the power of all nodes was cut, if the scenario ends that way. Recovery follows it."""
    lost_before_cut: int | None = None
    """The number of lost writes that the checks before that power cut found and permitted. None in 0.7."""
    rpo_before_cut: Rpo | None = None
    """The RPO of those writes."""
    final_cut_omitted: str = ""
    """Why the power cut was impossible, if the scenario has `final_power_cut: auto`."""
    reread_ns: int = 0
    """If the final reads were repeated because the primary had changed, the time of the last repetition."""
    first_primary: str | None = None
    """The primary when the clients started, if known."""
    last_primary: str | None = None
    """The primary at the time when the clients stopped. Set only if a fault kept some node down at that time."""
    recovered: bool | None = None
    """A write was acknowledged within `recovery_s` after all faults were healed. None if the wait ended early."""
    protected: bool | None = None
    """After recovery, a write was acknowledged with all required replicas. None if this was not tested."""
    final_primary: str | None = None
    """The primary after the last fault was healed. A write has survived if it is in this node's final state.
    None if there was no primary, or if another node took over while the final state was being read."""
    read_through: tuple[str, ...] = ()
    """For the workload `set`: the nodes whose last final read succeeded. Empty if those reads prove nothing."""
    primaries: tuple[str, ...] = ()
    """The nodes of a user's deployment that accepted writes at the end of its recovery."""
    counted: tuple[str, ...] = ()
    """The nodes whose logs could count in an election (`NodeStatus.counts`). Set only if recovery timed out."""
    stalled_primary: str | None = None
    """A primary that acknowledged no write during recovery, although it and enough replicas were reachable."""
    settled: bool | None = False
    """All nodes had applied the same entries after recovery. None if that is unknown or a node was catching up."""
    catching_up: Mapping[str, int | None] = {}
    """The nodes that were still catching up when the wait for recovery ended, each with its offset if known."""
    inspections: Mapping[str, Inspection] = {}
    """The result of checking each node's files with the database's own tool at the end of the run."""
    erased_corruption: tuple[Corruption, ...] = ()
    """What the same tool found on nodes that Acked was about to rebuild."""
    unchecked_files: Mapping[str, str] = {}
    """Why the tool had no way to check files. A key says whose files, as in "n1" or "n1 before its rebuild"."""
    unfinished_inspections: Mapping[str, str] = {}
    """The last error of each check that was possible, but did not finish. The keys are as in `unchecked_files`."""
    unsettled: str | None = None
    """Why the reads at the end of the run may not show the final state."""
    left_out: Mapping[int, str] = {}
    """The indexes of the fault steps that the backend skipped, each with the reason."""
    cut_short: bool = False
    """An interrupt or an error stopped the clients, so faults may have ended early or never been injected."""
    failed_observers: Mapping[str, str] = {}
    """The first error of each observer that did not work, by the observer's name."""
    port_conflict: bool = False
    """True if an unrelated server took a node's port, so the history may contain answers from that server."""
    blocked: bool = False
    """True if the run was ended because the adapter blocked the event loop."""
    absences: tuple[Absence, ...] = ()
    """The servers that had not returned, or did not replicate again, when the recovery phase ended."""
    setup_flushed_by: str = ""
    """With `unflushed_setup`, what may have flushed the files of the first start in place of the servers."""
    first_start_s: float = 0.0
    """How long the servers took from their first start until each of them had a role."""
    restarted: tuple[str, ...] = ()
    """The nodes whose server Acked restarted during recovery, because it had exited."""
    sealed: bool = False
    """Only the nodes and the faults can have written to the disks."""
    installed: tuple[str, ...] = ()
    """The third-party checkers that were installed at the time of the run."""
    seconds: Mapping[str, float] = {}
    """How long each phase of the run took."""

    def before_final_cut(self, injections: Iterable[Injection]) -> list[Injection]:
        """Return the injections that preceded the final power cut, or all of them if the run had none."""
        cut_ns = self.final_cut_ns
        return [fault for fault in injections if not cut_ns or (fault.healing_ns or fault.from_ns) < cut_ns]

    def faults_until_loss(self, injections: Iterable[Injection], lost: int | None) -> list[Injection]:
        """Return the injections. Omit the final power cut if all `lost` writes were missing before it."""
        return self.before_final_cut(injections) if lost == self.lost_before_cut else list(injections)
