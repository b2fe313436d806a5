"""The resources that all phases of a run share, and the base class through which a feature attaches to them.

`lifecycle` creates one `RunContext` for each run, and passes it to every phase as `run`. Most of it exists after
the constructor. `open_files` adds the run's files, and the workload phase adds the nemesis and the sequencer.

A phase reads the results of other phases from `state`, and reports trouble to `incidents`.

The backend reports to the methods whose names begin with `_on_`. A run is *steered* if another process, such as
pytest, injects its faults. An optional feature subclasses `RunPart`.
"""

import asyncio
import contextlib
import itertools
import re
import socket
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping, Sequence
from functools import cached_property, partial
from typing import Any, Protocol

from msgspec.structs import replace

from harness import features
from harness.analysis.observers import LOG_LIMIT
from harness.api import Cluster
from harness.api.backups import Backups
from harness.api.capabilities import RottingDisk, TracesFiles
from harness.api.conditions import EVENTS
from harness.api.contract import Contract
from harness.api.fault import Fault
from harness.api.injection import UNRELIABLE_DISK, Effect
from harness.api.interfaces import NodeEvents
from harness.api.machine import (
    FLUSH_FILE_SYSTEM,
    Capability,
    ClusterConfig,
    HasSimulatedTime,
    LogTime,
    UnexpectedExit,
)
from harness.api.progress import ProgressHooks, StatusSample
from harness.api.run_state import Postmortem, Recovery, RunState, Skip
from harness.api.steps import conditions_in, rounds_in
from harness.api.system import NodeStatus
from harness.history.history import HOST_TIME, Clock, Origin
from harness.history.operation import Invocation, Operation
from harness.history.recorder import LineFile, Recorder, Spool
from harness.record.node_events import EvidenceRecorder
from harness.record.recording import InjectionLog, Recording
from harness.record.run_directory import (
    ACTIONS_FILE,
    HISTORY_FILE,
    INJECTIONS_FILE,
    LOG_TIMES_FILE,
    READINGS_FILE,
    STEPS_FILE,
)
from harness.record.step_log import StepOutcome
from harness.run.incidents import IncidentLog
from harness.run.interrupts import Interrupts, unless
from harness.run.monitors.background_work import BackgroundMonitor
from harness.run.monitors.blocking import LoopWatchdog
from harness.run.monitors.hangs import Watchdog
from harness.run.phase import Course, Phase
from harness.run.start import capabilities
from harness.run.steps.fault_coordinator import FaultCoordinator
from harness.run.steps.nemesis import Nemesis, Plan
from harness.run.steps.sequencer import Sequencer
from harness.run.workload.traffic import Traffic
from harness.scenario import assembly
from harness.scenario.scenario import Scenario
from harness.tasks import cancel_and_wait

_STEERED_IDS = 10_000
"""If another process injects the faults, Acked's own injections are numbered from here, to avoid collisions."""

QUICK_S = 5.0
"""After an interrupt, each remaining phase (recovery, final reads, fetching logs) is limited to this time."""

RECENT_WRITES = 50_000
"""After a promotion, at most this many recent writes are read back from the new primary, to limit the delay."""

Work = Coroutine[Any, Any, None]


class RunContext:
    """The cluster, the system, the open files and the progress of one run."""

    last_own_write: Invocation | None = None
    """The last write with which Acked itself tested the system, and that the primary acknowledged."""
    disk_was_flushed = False
    """Whether the adapter has flushed a whole disk."""
    nemesis: Nemesis | None = None
    """None until the clients have started."""
    sequencer: Sequencer | None = None
    """None before the clients start, and after the steps have been ended."""
    encoding: ValueEncoding | None = None
    """Set by a feature that makes the servers store values that differ from those in the history."""
    _actions: LineFile | None = None
    _log_times: LineFile | None = None
    _readings: LineFile | None = None

    def __init__(
        self,
        recording: Recording,
        make_cluster: Callable[[ClusterConfig], Cluster],
        faults: Sequence[Fault],
        interrupts: Interrupts,
        hooks: ProgressHooks,
        *,
        steering: socket.socket | None = None,
    ) -> None:
        self.recording = recording
        self.scenario = recording.scenario
        self.directory = recording.directory
        self.system = recording.system
        self.workload = recording.workload
        self.interrupts = interrupts
        self.hooks = hooks
        self.mask = recording.mask
        """Removes secrets. Apply it to all text from the system before recording that text."""
        self.plan: Plan = dict(enumerate(zip(self.scenario.injections, faults, strict=True)))
        """For each injection id, the scenario's step and the fault that it injects."""
        self.condition_kinds = {condition.kind for condition in conditions_in(self.scenario.steps)}
        self._injection_ids = itertools.count(_STEERED_IDS if steering else len(self.plan))
        self.nodes = self.contract.nodes
        """The nodes that store data, which are all machines except a witness."""
        self.course = Course()
        self.incidents = IncidentLog(recording, hooks, self._now_ns)
        self.features = features.attach(RunPart, self.scenario, self)
        # Records the node events, which are the nodes' own reports of what they did.
        self.evidence = EvidenceRecorder(
            limit_mb=self.scenario.log_limit_mb, warn=self.incidents.warn, on_full=self._on_log_full
        )

        self.started = asyncio.Event()
        """Set when the clients start."""
        self.writing = asyncio.Event()
        """Set when the system has acknowledged a client's write."""
        self.process_exited = asyncio.Event()
        """Set when a process exits without having been killed by a fault."""
        self.aborted = asyncio.Event()
        """Set when an unrelated server takes one of the system's ports, or the adapter blocks the event loop."""

        self.steering = steering
        """The socket through which another process controls the run, if any. See `harness.run.steps.steering`."""
        self.cluster = make_cluster(self._cluster_config())
        time = self.cluster.time if isinstance(self.cluster, HasSimulatedTime) else HOST_TIME
        self.simulated = time is not HOST_TIME
        """Whether the run is a simulation. Acked then omits its background tasks and most of its status requests,
        because each of them would change the history that a seed produces."""
        # The extra time that a slow backend gets for startup, fault injection and recovery.
        self.patience_s = self.cluster.patience_s
        # Detects calls to the adapter that do not end after they were canceled.
        self.watchdog = self._guard_system()
        self.clock = Clock(Origin.now(time), time)
        hooks.on_start(self.clock, simulated=self.simulated)
        self.written_keys: deque[str] = deque(maxlen=RECENT_WRITES)
        """The keys of the most recent acknowledged writes. They are recorded only if `records_keys` is true."""
        # The interface through which faults act on the cluster.
        self.world = FaultCoordinator(
            cluster=self.cluster,
            system=self.system,
            written_keys=self.written_keys,
            injections=lambda: self.injections.injections,
            refusable=(*UNRELIABLE_DISK, Effect.DISK_FAILED) if self.supervises_servers else UNRELIABLE_DISK,
        )

        self.own_processes = itertools.count(-1, -1)
        """Supplies the negative process ids under which Acked's own operations appear in the history."""
        # Acked reserves writes to test the system at the start, after the faults, and at the end of recovery.
        self.first_writes: deque[Invocation] = deque()
        self.recovery_writes: deque[Invocation] = deque()
        self.last_writes: deque[Invocation] = deque()
        self.sampled: dict[str, NodeStatus | None] = {}
        """The latest sampled status of each node, or None for a node that did not answer."""
        # If `keeps_observations`: the clients' writes by operation id, even pending ones, and all status samples.
        self.writes: dict[int, Operation] = {}
        self.samples: list[StatusSample] = []

    @cached_property
    def contract(self) -> Contract:
        """What the system guarantees in this run."""
        return self.system.contract()

    @property
    def state(self) -> RunState:
        """The results of the phases until now."""
        course = self.course
        return RunState(
            preparation=course.preparation.result,
            startup=course.startup.result,
            workload=course.workload.result,
            endings=tuple(ending.result for ending in course.endings),
            postmortem=course.postmortem.result,
            incidents=self.incidents.so_far,
            termination=self.incidents.termination,
            auto_da_alloc=course.preparation.result.auto_da_alloc,
        )

    @cached_property
    def keeps_observations(self) -> bool:
        """Whether `writes` and `samples` are filled, because a condition or a round needs them."""
        has_rounds = bool(rounds_in(self.scenario.steps)) or any(part.has_rounds for part in self.features)
        return has_rounds or not self.condition_kinds.issubset(EVENTS)

    @property
    def uses_backups(self) -> bool:
        """Whether a planned fault takes or restores a backup."""
        return any(Backups in fault.needs for _, fault in self.plan.values())

    @cached_property
    def records_keys(self) -> bool:
        """Whether `written_keys` is filled. In a simulation, only bit rot and backups need it."""
        has_bit_rot = any(RottingDisk in fault.needs for _, fault in self.plan.values())
        return self.observed or has_bit_rot or self.uses_backups

    @cached_property
    def traffic(self) -> Traffic:
        """The clients' calls in progress. They are tracked only if the timing of a fault depends on them."""
        return Traffic()

    @cached_property
    def background(self) -> BackgroundMonitor:
        """Counts the servers' background work, such as checkpoints, and starts it."""
        return BackgroundMonitor(self.system, self.sampled, self.clock.now_ns)

    @cached_property
    def loop_watchdog(self) -> LoopWatchdog:
        """Detects that the adapter blocks the event loop. It is not used in a simulation."""
        return LoopWatchdog(self.system.ports.values())

    @cached_property
    def traced(self) -> dict[str, TracesFiles]:
        """The machines that can record their file operations."""
        machines = self.cluster.machines.items()
        return {name: machine for name, machine in machines if isinstance(machine, TracesFiles)}

    @property
    def supervises_servers(self) -> bool:
        """Whether Acked restarts and watches the servers during recovery."""
        is_supervised_by_others = any(feature.supervises_servers for feature in self.features)
        return self.scenario.recovery_expected and not (self.simulated or is_supervised_by_others)

    @property
    def observed(self) -> bool:
        """Whether the harness polls the nodes. It does not in a simulation, where polling would alter the run.

        The tests of black-box analysis override this, so it is not the same as `not simulated`.
        """
        return not self.simulated

    def next_injection_id(self) -> int:
        """Return an unused id for an injection that is not the first one of a step."""
        return next(self._injection_ids)

    def open_files(self, spool: Spool) -> None:
        """Start recording. Raises DirectoryError if a file cannot be created.

        This creates the attributes `spool`, `history_file`, `injections` and `recorder`.
        """
        self.spool = spool
        origin = self.clock.origin
        machines = tuple(self.cluster.machines)
        # Limit the size of the nodes' event logs only if the checkers can use status samples instead.
        self.evidence.start(
            spool, self.directory, machines, origin, exact=self.simulated, limited=self.observed
        )
        self.history_file = spool.open(self.directory / HISTORY_FILE)
        self.injections = InjectionLog(spool.open(self.directory / INJECTIONS_FILE), self.hooks, self.mask)
        self._step_log = spool.open(self.directory / STEPS_FILE)
        if not self.simulated:
            self._actions = spool.open(self.directory / ACTIONS_FILE)
            self._log_times = spool.open(self.directory / LOG_TIMES_FILE)
        self.recorder = Recorder(self.history_file, origin)

    def open_readings(self) -> LineFile:
        """Return the file for each `NodeReading`. Its existence shows that the run was to read single nodes."""
        self._readings = self._readings or self.spool.open(self.directory / READINGS_FILE)
        return self._readings

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[None]:
        """Announce a phase to the hooks, and measure its duration."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        self.hooks.on_phase(name)
        try:
            yield
        finally:
            self.incidents.record_duration(name, loop.time() - began_s)

    async def with_grace[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Await `work`. Raises Interrupted `QUICK_S` seconds after a first Ctrl-C, or at once after a second."""
        return await unless(self.interrupts.patience(QUICK_S), work)

    @contextlib.asynccontextmanager
    async def observe(self, observers: Mapping[str, Work]) -> AsyncIterator[None]:
        """Run the named observers in the background. On exit, cancel them, and record those that had failed."""
        tasks = {name: asyncio.create_task(work) for name, work in observers.items()}
        try:
            yield
        finally:
            for task in tasks.values():
                task.cancel()
            for name, task in tasks.items():
                if error := await cancel_and_wait(task):
                    self.incidents.fail_observer(name, f"the task '{name}' failed", error)

    def record_step(self, outcome: StepOutcome) -> None:
        """Record how a step has ended."""
        self._step_log.record(outcome)

    def _cluster_config(self) -> ClusterConfig:
        """Describe the cluster to the backend. The needs are unknown if another process chooses the faults."""
        needs = None if self.steering else self._needs()
        return ClusterConfig(
            names=self.scenario.machine_names,
            directory=self.directory,
            ip=self.scenario.ip,
            seed=self.scenario.seed,
            log_limit_mb=self.scenario.log_limit_mb,
            disk_mb=assembly.disk_mb(self.scenario, self.system),
            auto_da_alloc=self.scenario.uses_auto_da_alloc,
            needs=needs,
            ports=self.system.ports,
            on_port_conflict=self._on_port_conflict,
            on_line=self._on_line if isinstance(self.system, NodeEvents) else None,
            on_unexpected_exit=self._on_unexpected_exit,
            on_action=self._on_action,
            on_log_time=self._on_log_time,
            on_log_line=self._on_log_line,
            on_log_full=self._on_log_full,
            on_log_error=partial(self.incidents.fail_observer, "logs"),
            on_clock=self.evidence.take_clock,
        )

    def _now_ns(self) -> int:
        return self.clock.now_ns()

    def _guard_system(self) -> Watchdog:
        watchdog = Watchdog(self.patience_s)
        if not self.simulated:  # in a simulation, extra tasks would change the run's history
            watchdog.guard(self.system)
        return watchdog

    def _needs(self) -> frozenset[Capability]:
        closing_faults = [(step, assembly.fault(step)) for step in self.scenario.closing_steps]
        needs = capabilities.needed([*self.plan.values(), *closing_faults], self.system)
        wanted = (need for feature in self.features for need in feature.wanted_capabilities())
        return needs.union(capabilities.of_fields(self.scenario), wanted)

    def _on_line(self, node: str, monotonic_ns: int, line: bytes) -> None:
        self.evidence.take(node, monotonic_ns, line)
        self.hooks.on_report(node, line)

    def _on_action(self, node: str, action: str) -> None:
        if action == FLUSH_FILE_SYSTEM:
            self.disk_was_flushed = True
        line = {"at_ns": self.clock.now_ns(), "node": node, "action": self.mask.text(action)}
        if self._actions:
            self._actions.record(line)

    def _on_log_line(self, node: str, line: str) -> None:
        self.background.take_line(node, line)

    def _on_log_full(self, name: str) -> None:
        limit_mb = self.scenario.log_limit_mb
        self.incidents.fail_observer(LOG_LIMIT, f"{name} is truncated, because it reached {limit_mb} MB")

    def _on_log_time(self, log_time: LogTime) -> None:
        at_ns = log_time.at_ns - self.clock.origin.monotonic_ns
        if self._log_times:
            self._log_times.record(replace(log_time, at_ns=at_ns))

    def _on_unexpected_exit(self, unexpected_exit: UnexpectedExit) -> None:
        """Record the exit of a process that no fault has killed, and whether the exit is intended."""
        at_ns = unexpected_exit.at_ns - self.clock.origin.monotonic_ns
        last_line = self.mask.text(unexpected_exit.last_line)
        intended = any(re.search(pattern, last_line) for pattern in self.system.intended_exits)
        # No server crashes on purpose with a signal other than SIGABRT, whatever its last line says.
        if unexpected_exit.crashed_by.startswith("SIG") and unexpected_exit.crashed_by != "SIGABRT":
            intended = False
        unexpected_exit = replace(unexpected_exit, at_ns=at_ns, last_line=last_line, intended=intended)
        self.incidents.record_exit(unexpected_exit)
        self.process_exited.set()
        # An exit during startup is reported as an error, and a crash loop warns only once.
        was_restarted = unexpected_exit.node in self.incidents.so_far.restarted
        if self.started.is_set() and not (self.simulated or was_restarted):
            self.hooks.on_warning(unexpected_exit.description)

    def _on_port_conflict(self, message: str) -> None:
        self.incidents.record_port_conflict(message)
        self.aborted.set()


class RunPart:
    """What an optional feature does during a run. `harness.features` lists the subclasses.

    The methods are listed in the order in which a run calls them, and do nothing by default. The constructor must
    not use the run, which is still incomplete then.
    """

    why_not_steered = ""
    """The reason for skipping a run whose faults another process injects, if the feature cannot work in it."""
    uses_traffic = False
    """Whether `RunContext.traffic` must see every call of the clients."""
    has_rounds = False
    """Whether the feature performs rounds of faults, for whose reads `RunContext.writes` must be filled."""
    supervises_servers = False
    """Whether something other than Acked restarts the servers that exit."""
    substitute: Scenario | None = None
    """If set when the feature skips the run, the run begins again on new machines with this scenario."""

    def __init__(self, run: RunContext) -> None:
        self.run = run

    def wanted_capabilities(self) -> Sequence[Capability]:
        """Return the capabilities that the feature uses if the machines have them. There is no cluster yet."""
        return ()

    def background_work(self) -> Mapping[str, Work]:
        """Return coroutines, by name, that run from the start until the logs have been saved."""
        return {}

    async def before_clients(self) -> Skip | None:
        """Act on the system, which has started. Return a reason if the clients must not run."""
        return None

    async def check_wait(self) -> None:
        """Raise NodeError if a step that is waiting for the replicas or for a new primary must give up."""

    async def after_steps(self) -> None:
        """Act after the last step, if the steps were completed. The clients work until this returns."""

    def recovery_phase(self) -> Phase[Recovery] | None:
        """Return a new phase that replaces the usual recovery, or None."""
        return None

    async def after_reads(self) -> Sequence[str]:
        """Act after each reading that found a final state. Return the reasons why that state may be incomplete."""
        return ()

    def amend_postmortem(self, postmortem: Postmortem) -> Postmortem:
        """Return the evidence from the machines, with what the feature knows about it."""
        return postmortem

    async def save_logs(self) -> None:
        """Save logs that the adapter does not list."""

    async def finish(self) -> None:
        """Complete the record before the analysis. The machines still exist, unless they failed to start."""


class ValueEncoding(Protocol):
    """Translates between the values in the history and those that the servers store."""

    def encode(self, invocation: Invocation) -> Invocation:
        """Return the invocation to send to a server."""

    def decode(self, value: Any) -> Any:
        """Return the value of a reply as the history shows it."""
