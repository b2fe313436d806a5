"""Builds the test cases of the matrix, which runs each replication mode against each fault scenario.

Acked, an adapter or a fault defines each `FaultScenario`. It uses the same faults and the same seed in every mode,
so that the modes can be compared. Its faults are added to a base scenario, which has none.

A *verbatim* fault scenario, such as a single fault from `--fault`, runs with its steps and the base scenario
unchanged. For any other, `scenario` adjusts the system's timeouts and the clients, and lets the clients work
without faults before and after the steps.

A test case can be ruled out in three ways. If `lacks` gives a reason, the fault scenario makes no sense for the
cluster. If `scenario` sets `does_not_apply`, the test case is reported as not applicable. If `why_unsupported`
gives a reason, it applies, but is reported as not run.
"""

import hashlib
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness import plugins
from harness.api.backend import Backend
from harness.api.builtin_interfaces import UnknownReplication
from harness.api.contract import Contract, Failover, Mode
from harness.api.fault_scenario import (
    THIS_FAULT,
    FaultScenario,
    Group,
    ScenarioTiming,
    sleep,
    writes_acknowledged,
)
from harness.api.interfaces import ManualFailover, Switchover
from harness.api.planning import KnownBadConfiguration
from harness.api.replica_group import ReplicaGroup
from harness.api.steps import (
    Block,
    Inject,
    Step,
    Steps,
    least_s,
    rewrite,
)
from harness.api.system import System, shortest_timeout_s
from harness.errors import UsageError
from harness.scenario import assembly, scenario_file
from harness.scenario.assembly import in_matrix
from harness.scenario.builtin import (
    fault_scenarios,
    known_issues,
    latency,
    leaderless,
    probe,
    quick,
    timeouts,
)
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS
from harness.scenario.builtin.latency import LATENCY
from harness.scenario.overrides import Override
from harness.scenario.scenario import DEFAULT_BACKEND, DEFAULT_SYSTEM, RATE, Scenario
from harness.scenario.yaml_document import InvalidValue, hint
from harness.text import suggest

FULL_MATRIX_FAULTS = ("partition", "kill", "pause", "power-cut", "disk-loss")
"""The single faults that `acked verify --full` adds, in order. Most backends support all of them."""

OWN_FIELDS = ("name", "mode", "system", "backend", "seed", "steps", "faults")
"""The scenario fields that the matrix sets for each test case."""

ENOUGH_WRITES = 50
"""How many writes must be acknowledged before the first fault, unless the user has chosen a low rate."""

_FULL_RATE = 10 * RATE
"""The rate under full load. It saturates a server that shares a small host with its clients and its replicas."""

_FULL_SIMULATED_RATE = 2 * RATE
"""The simulator spends CPU time on every operation, and cannot drop the operations that it has no time for."""

NO_ELECTIONS = "it needs a quorum of nodes that elect their primary"


class Plan(Struct, frozen=True, kw_only=True):
    """What `acked verify` tests. The default is every mode of the system against every fault scenario.

    Naming any modes, scenarios or faults replaces the default. Each test case runs with the same seed on each of
    the `backends`.
    """

    modes: tuple[Mode, ...] = ()
    fault_scenarios: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    """Single faults, each as `NAME` or `NAME:VARIANT`."""
    examples: tuple[str, ...] = ()
    """The names of example scenarios."""
    named: tuple[str, ...] = ()
    """The fault scenarios and examples that the user has named. Each must run in at least one mode."""
    excluded: tuple[str, ...] = ()
    """The fault scenarios to leave out of the default."""
    scenarios: tuple[Scenario, ...] = ()
    """The user's own scenarios."""
    nodes: int = 3
    backends: tuple[str, ...] = (DEFAULT_BACKEND,)
    system: str = DEFAULT_SYSTEM
    time_limit_s: float = 4.0
    operation_timeout_s: float = 1.0
    least_timeout_s: float = 0.0
    rate: float = RATE
    seed: int = 1
    full: bool = False
    """Whether to add `FULL_MATRIX_FAULTS` and the system's example scenarios to the default."""
    quick: bool = False
    """Whether to reduce the default to a few modes and scenarios. The module `quick` selects them."""
    slow_backend: bool = False
    """Whether the machines are so slow that a quick run is the default, and is reduced further."""
    expect_no_loss: bool = False

    @property
    def by_default(self) -> bool:
        """Whether the default fault scenarios run.

        They do not run if the user names fault scenarios or faults. They also do not run if the user names
        examples or scenario files without naming a mode.
        """
        if self.fault_scenarios or self.faults:
            return False
        return bool(self.modes) or not (self.examples or self.scenarios)

    @property
    def has_fault_scenarios(self) -> bool:
        """Whether the plan runs any fault scenario of the matrix."""
        return bool(self.by_default or self.fault_scenarios or self.faults)

    def base_scenario(
        self,
        fields: Mapping[str, Any],
        changes: Sequence[Override] = (),
        *,
        source: str = "",
        base: Path | None = None,
    ) -> Scenario:
        """Return a scenario with the plan's duration and load. See `scenario_file.parse` for the arguments."""
        content = {
            **fields,
            "time_limit_s": self.time_limit_s,
            "operation_timeout_s": self.operation_timeout_s,
            "workload": {"rate": self.rate},
        }
        return scenario_file.parse(content, source, changes, base=base)


class FaultScenarioId(Struct, frozen=True):
    """Identifies a fault scenario. One that a fault declares has the fault's name and a `label`."""

    name: str
    label: str = ""

    def fault_scenario(self, system: str) -> FaultScenario:
        """Return the definition of the fault scenario, which may depend on the system."""
        if self.label:
            variants = in_matrix()[self.name]
            renamed = (variants[label] for label in variants if leaderless.without_roles(label) == self.label)
            return variants.get(self.label) or next(renamed)
        return fault_scenarios.of_system(system)[self.name]

    @property
    def title(self) -> str:
        """The text that identifies this fault scenario in the name of a test case."""
        return "-".join(filter(None, (self.name, self.label)))


def select_scenarios(plan: Plan, names: Sequence[str]) -> Plan:
    """Return the plan with the fault scenarios and the example scenarios that `--scenario` names.

    Raises UsageError for any other name.
    """
    if not names:
        return plan
    try:
        offered = fault_scenarios.of_system(plan.system)
    except UsageError as error:
        raise UsageError(f"--system {plan.system}: {error}") from error
    examples = []
    if not set(names) <= offered.keys():
        examples = [
            scenario_file.parse(text, f"examples/{file}").name for file, text in example_texts(plan.system)
        ]
    for name in names:
        if name in offered or name in examples:
            continue
        if any(path.stem == name for path, _ in known_issues.catalogue()):
            raise UsageError(f"--scenario {name}: that is a known issue; run it with `acked run {name}`")
        guess = suggest(name, (*offered, *examples)) or ";"
        raise UsageError(
            f"--scenario {name}: unknown scenario{guess} `acked list scenarios` lists all scenarios"
        )
    return replace(
        plan,
        named=tuple(dict.fromkeys(names)),
        fault_scenarios=tuple(dict.fromkeys(name for name in names if name in offered)),
        examples=tuple(dict.fromkeys(name for name in names if name not in offered)),
    )


def fit_to_backends(plan: Plan) -> tuple[Plan, str]:
    """Apply the defaults of the system and the backend. Return the plan, and `DefaultMatrix.too_slow`."""
    try:
        backends = [plugins.make(Backend, name) for name in plan.backends]
        declared = scenario_file.system_defaults(plan.system)
    except UsageError:  # the caller reports an unknown backend or system later
        return plan, ""
    plan = replace(
        plan,
        operation_timeout_s=declared.get("operation_timeout_s", plan.operation_timeout_s),
        rate=declared.get("rate", plan.rate),
    )
    choices = list(filter(None, (backend.default_matrix() for backend in backends)))
    if not choices or not plan.has_fault_scenarios:
        return plan, ""
    default = choices[0]
    plan = replace(
        plan,
        slow_backend=bool(default.too_slow),
        time_limit_s=default.time_limit_s or plan.time_limit_s,
        least_timeout_s=default.least_timeout_s,
        rate=min(filter(None, (default.rate, plan.rate)), default=0.0),
    )
    timeout_s = max(choice.server_timeout_s for choice in choices)
    if timeout_s > plan.operation_timeout_s and not assembly.can_simulate(plan.system):
        # Lengthen the run, and with it the faults, so that a client can time out and try another node meanwhile.
        plan = replace(
            plan, operation_timeout_s=timeout_s, time_limit_s=max(plan.time_limit_s, 4 * timeout_s)
        )
    return plan, default.too_slow


def refuse_changes(changes: Sequence[Override]) -> None:
    """Raise UsageError if an override changes a field that the matrix sets for each test case."""
    for change in changes:
        if change.path[0] in OWN_FIELDS:
            raise UsageError(
                f"{change.label}: the matrix sets this field; use an option such as --mode or --seed instead"
            )


def scenario_ids(plan: Plan) -> list[FaultScenarioId]:
    """Return the fault scenarios of a plan; raises UsageError for unknown names."""
    offered = tuple(fault_scenarios.of_system(plan.system))
    refuse_unknown("scenario", plan.fault_scenarios, offered)
    for name in plan.excluded:
        if name not in offered:
            raise UsageError(f"--exclude {name}: unknown fault scenario{hint(name, offered)}")
    if plan.excluded and not plan.by_default:
        raise UsageError("--exclude applies to the whole matrix. Leave it out if you select what to run.")
    names = plan.fault_scenarios
    if plan.by_default:
        modes = plan.modes or tuple(Mode)
        names = quick.scenarios(offered, modes) if plan.quick else fault_scenarios.usual(offered)
        names = tuple(name for name in names if name != LATENCY or len(modes) >= latency.LEAST_MODES)
    faults = FULL_MATRIX_FAULTS if plan.by_default and plan.full else plan.faults
    scenario_ids = [FaultScenarioId(name) for name in names if name not in plan.excluded]
    if plan.excluded and not scenario_ids:
        raise UsageError("--exclude leaves no scenario to run")
    for fault in faults:
        try:
            scenario_ids += every_variant(fault)
        except InvalidValue as error:
            raise UsageError(f"--fault {fault}: {error}") from None
    if not assembly.has_primary(plan.system):
        scenario_ids = [
            replace(scenario_id, label=leaderless.without_roles(scenario_id.label))
            for scenario_id in scenario_ids
        ]
    return list({scenario_id.title: scenario_id for scenario_id in scenario_ids}.values())


def every_variant(fault: str) -> list[FaultScenarioId]:
    """Return the fault scenarios that `NAME` or `NAME:VARIANT` stands for. Raises InvalidValue."""
    name, colon, label = fault.partition(":")
    if name in fault_scenarios.BUILT_IN:
        raise InvalidValue("that is a fault scenario, not a single fault")
    if name not in in_matrix():
        raise InvalidValue(f"unknown fault{hint(name, in_matrix())}")
    labels = in_matrix()[name]
    if not colon:
        return [FaultScenarioId(name, label) for label in labels]
    if label not in labels:
        raise InvalidValue(f"unknown variant of {name}{hint(label, labels)}")
    return [FaultScenarioId(name, label)]


def lacks(base_scenario: Scenario, scenario_id: FaultScenarioId) -> str | None:
    """Return why a fault scenario makes no sense for a cluster, or None if it does."""
    fault_scenario = scenario_id.fault_scenario(base_scenario.system)
    if fault_scenario.verbatim:
        return None
    system = assembly.system(base_scenario)
    contract = system.contract()
    operated = _is_operated(system)
    elects = Mode.QUORUM in system.modes and contract.holds_elections and not operated
    if fault_scenario.group is Group.ELECTIONS and not elects:
        return NO_ELECTIONS
    # A deployment's nodes may not have been discovered yet, so `scenario` marks its test case instead.
    if len(contract.nodes) < fault_scenario.nodes and not isinstance(system, UnknownReplication):
        return f"it needs {fault_scenario.nodes} nodes with data"
    return None


def applies(base_scenario: Scenario, scenario_id: FaultScenarioId) -> bool:
    """Return whether a fault scenario makes sense for a cluster and its mode."""
    contract = assembly.system(base_scenario).contract()
    ruled_out = _why_ruled_out(base_scenario, contract, scenario_id.fault_scenario(base_scenario.system))
    return not ruled_out and not lacks(base_scenario, scenario_id)


def why_unsupported(base_scenario: Scenario, scenario_id: FaultScenarioId) -> str | None:
    """Return why the adapter can never run a fault scenario that applies to the cluster, or None if it can."""
    fault_scenario = scenario_id.fault_scenario(base_scenario.system)
    if fault_scenario.verbatim:
        return None
    system = assembly.system(base_scenario)
    contract = system.contract()
    if _why_ruled_out(base_scenario, contract, fault_scenario):
        return None
    if isinstance(system, UnknownReplication) and (why := system.why_unsupported(scenario_id.name)):
        return why
    needs_operator = fault_scenario.failover and contract.failover.kind is Failover.MANUAL
    if needs_operator and not isinstance(system, ManualFailover):
        return "the system needs an operator to fail over, but has no `promote` method"
    if fault_scenario.switchover and not isinstance(system, Switchover):
        return "the system has no `switch_over` method"
    return None


def known_bad_scenario(base_scenario: Scenario, scenario_id: FaultScenarioId) -> str:
    """Return the fault scenario's name if the cluster's mode is known to lose writes in it, or else ""."""
    known_bad_configurations = plugins.load(System, base_scenario.system).traits.known_bad_configurations
    return (
        scenario_id.name
        if KnownBadConfiguration(scenario_id.name, base_scenario.mode) in known_bad_configurations
        else ""
    )


def notes(base_scenario: Scenario, scenario_id: FaultScenarioId) -> Iterator[str]:
    """Yield notes for a test case's report: which settings Acked changed, and who replaces the primary."""
    fault_scenario = scenario_id.fault_scenario(base_scenario.system)
    if fault_scenario.verbatim or assembly.is_deployment(base_scenario.system):
        return
    if scenario_id.name == probe.PROBE:
        yield from probe.notes(base_scenario)
        return
    if fault_scenario.switchover:
        system = assembly.system(base_scenario)
        if isinstance(system, Switchover):
            yield f"The switchover was done by {system.switchover_by}."
    if changed := {
        **_file_settings(base_scenario, fault_scenario),
        **_large_writes(base_scenario, fault_scenario),
    }:
        named = ", ".join(f"{name} = {value}" for name, value in changed.items())
        purpose = "the system soon needs new files or more disk space"
        if fault_scenario.long_logs:
            purpose = "records cross block boundaries and stay in the log"
        yield f"{scenario_id.name} ran with {named}, so that {purpose}."
    for name, value in _client_timeouts(base_scenario, fault_scenario).items():
        yield f"{scenario_id.name} ran with {name} = {value}, so that clients wait during a failover."
    if fault_scenario.failover and assembly.system(base_scenario).contract().failover.kind is Failover.MANUAL:
        yield (
            "This system has no automatic failover, so Acked promotes the most advanced replica. "
            "If the old primary is still running, Acked lets clients attempt writes on it before stopping it."
        )


def scenario(
    base_scenario: Scenario, scenario_id: FaultScenarioId, seed: int, *, outlast_s: float = 0
) -> Scenario:
    """Return the scenario of a test case, which is `base_scenario` with the fault scenario's faults added.

    The times of the faults scale with the cluster's time limit. Unless the fault scenario is verbatim, it lasts
    longer than the cluster's timeouts, and longer than `outlast_s`.
    """
    seed = seed_of(seed, scenario_id.title)
    fault_scenario = scenario_id.fault_scenario(base_scenario.system)
    if fault_scenario.verbatim:
        steps = _steps(scenario_id, base_scenario, _timing(base_scenario, seed, outlast_s))
        if not assembly.has_primary(base_scenario.system):
            steps = rewrite(steps, leaderless.by_count)
        description = f"Mode {base_scenario.mode_name} under {scenario_id.title}."
        return replace(base_scenario, seed=seed, steps=steps, description=description)
    base_scenario = timeouts.shorten(base_scenario)
    if scenario_id.name == probe.PROBE:
        base_scenario = probe.prepare(base_scenario)
    timing = _timing(base_scenario, seed, outlast_s)
    if why := _why_ruled_out(base_scenario, timing.contract, fault_scenario):
        return replace(base_scenario, seed=seed, does_not_apply=why)
    placed = _with_steps(base_scenario, _steps(scenario_id, base_scenario, timing), timing)
    crash_points_s = 0.0
    # Only a scenario that cuts the power at crash points after its steps has a `search_s`.
    if search_s := round(fault_scenario.search_s(timing), 1):
        crash_points_s = base_scenario.crash_points_s or search_s
        if timing.real_database and base_scenario.rate == RATE:
            base_scenario = replace(base_scenario, rate=2 * RATE)  # more writes cause more snapshots
    reconnect_s = timing.contract.failover.reconnect_s or 0
    return replace(
        _with_load(base_scenario, fault_scenario, timing),
        description=f"Mode {base_scenario.mode_name}: {fault_scenario.what} ({fault_scenario.asks})",
        seed=seed,
        steps=placed.steps,
        crash_points_s=crash_points_s,
        unflushed_setup=base_scenario.unflushed_setup or fault_scenario.unflushed_setup,
        disk_log=base_scenario.disk_log or fault_scenario.disk_log,
        time_limit_s=placed.time_limit_s,
        settings={
            **base_scenario.settings,
            **_file_settings(base_scenario, fault_scenario),
            **_client_timeouts(base_scenario, fault_scenario),
        },
        recovery_s=max(base_scenario.recovery_s, 1.5 * reconnect_s),
    )


def with_steps(base_scenario: Scenario, steps: Callable[[ScenarioTiming], Iterator[Step]]) -> Scenario:
    """Return `base_scenario` with these steps, timed as in a fault scenario. It keeps its settings and load."""
    timing = _timing(base_scenario, base_scenario.seed, 0)
    return _with_steps(base_scenario, tuple(steps(timing)), timing)


def _with_steps(base_scenario: Scenario, steps: Sequence[Step], timing: ScenarioTiming) -> Scenario:
    """Return the scenario with these steps, between two periods in which the clients work without faults."""
    # Require a quarter of the writes that fit into `calm_s`, up to `ENOUGH_WRITES`. A rate of 0 means no limit.
    least_writes = min(ENOUGH_WRITES, math.ceil(base_scenario.rate * timing.calm_s / 4) or ENOUGH_WRITES)
    warmed_up = timing.require(writes_acknowledged(count=least_writes), timing.bound_s + timing.start_s)
    writing_s = min(timing.calm_s, least_writes / (base_scenario.rate or math.inf))
    all_steps = (warmed_up, sleep(timing.calm_s - writing_s), *steps, sleep(1.5 * timing.calm_s))
    time_limit_s = round(writing_s + least_s(Block(all_steps)), 3)
    return replace(base_scenario, steps=all_steps if steps else (), time_limit_s=time_limit_s)


def _with_load(base_scenario: Scenario, fault_scenario: FaultScenario, timing: ScenarioTiming) -> Scenario:
    """Return the cluster with its clients adjusted to the limits of a fault scenario."""
    clients = min(base_scenario.clients, fault_scenario.most_clients or base_scenario.clients)
    if fault_scenario.full_load and base_scenario.rate == RATE:
        simulated = assembly.is_simulator(base_scenario.backend)
        base_scenario = replace(base_scenario, rate=_FULL_SIMULATED_RATE if simulated else _FULL_RATE)
    rate_limits = [
        rate for rate in (base_scenario.rate, fault_scenario.most_rate) if rate
    ]  # 0 means no limit
    patient_s = timing.patient_s if fault_scenario.patient_clients else 0.0
    return replace(
        base_scenario,
        clients=max(clients, fault_scenario.least_clients),
        rate=min(rate_limits, default=base_scenario.rate),
        operation_timeout_s=max(
            base_scenario.operation_timeout_s, fault_scenario.operation_timeout_s, patient_s
        ),
        workload_options={**base_scenario.workload_options, **_large_writes(base_scenario, fault_scenario)},
    )


def _timing(base_scenario: Scenario, seed: int, outlast_s: float) -> ScenarioTiming:
    system = assembly.system(base_scenario)
    patience_s = assembly.patience_s(base_scenario)
    return ScenarioTiming(
        contract=system.contract(),
        seed=seed,
        time_limit_s=base_scenario.time_limit_s,
        longest_timeout_s=max(timeouts.longest_s(base_scenario), outlast_s),
        shortest_timeout_s=shortest_timeout_s(system),
        slow_backend=bool(patience_s),
        operated=_is_operated(system),
        start_s=base_scenario.ready_s + patience_s,
        real_database=not assembly.can_simulate(base_scenario.system),
        deployment_failover_s=system.failover_deadline_s if isinstance(system, UnknownReplication) else 0.0,
    )


def _steps(scenario_id: FaultScenarioId, base_scenario: Scenario, timing: ScenarioTiming) -> Steps:
    """Return the fault scenario's steps, with `THIS_FAULT` replaced by the fault's name."""

    def name_fault(step: Step) -> Step:
        is_placeholder = isinstance(step, Inject) and step.fault == THIS_FAULT
        return replace(step, fault=scenario_id.name) if is_placeholder else step

    return rewrite(scenario_id.fault_scenario(base_scenario.system).steps(timing), name_fault)


def _large_writes(base_scenario: Scenario, fault_scenario: FaultScenario) -> Mapping[str, Any]:
    """Return workload options that use up disk space quickly, by creating many long keys."""
    pads_keys = fault_scenario.small_files or fault_scenario.long_logs
    if not pads_keys or base_scenario.workload not in ("append", "mixed", "set"):
        return {}
    key_bytes = assembly.system(base_scenario).key_bytes
    large = {"key_bytes": key_bytes, "length": 5} if key_bytes else {}
    if base_scenario.workload == "set":
        large.pop("length", None)
    return {name: value for name, value in large.items() if name not in base_scenario.workload_options}


def _is_operated(system: System) -> bool:
    """Return whether Acked's operator changes the primary, instead of the system itself."""
    return isinstance(system, Switchover) and system.switchover_by == ReplicaGroup.OPERATOR


def _why_ruled_out(base_scenario: Scenario, contract: Contract, fault_scenario: FaultScenario) -> str:
    """Return why a fault scenario is not applicable to the cluster's mode, or "" if it is."""
    if assembly.knows_mode(base_scenario.system):
        return fault_scenario.ruled_out(contract)
    return (
        f"it needs {fault_scenario.nodes} database nodes"
        if len(contract.nodes) < fault_scenario.nodes
        else ""
    )


def _file_settings(base_scenario: Scenario, fault_scenario: FaultScenario) -> Mapping[str, Any]:
    """Return settings for how soon the system creates new files or snapshots, unless the user has set them."""
    traits = assembly.system(base_scenario).traits
    settings = traits.crash_settings if fault_scenario.small_files else {}
    if fault_scenario.long_logs:
        settings = traits.long_log_settings
    if fault_scenario is FAULT_SCENARIOS[fault_scenarios.CRASH_POINTS] or fault_scenario.disk_log:
        settings = traits.snapshot_settings
    return {name: value for name, value in settings.items() if name not in base_scenario.settings}


def _client_timeouts(base_scenario: Scenario, fault_scenario: FaultScenario) -> Mapping[str, Any]:
    """Return settings that keep the adapter's clients from giving up early, unless the user has set them."""
    longer = assembly.system(base_scenario).traits.probe_settings if fault_scenario.patient_clients else {}
    return {name: value for name, value in longer.items() if name not in base_scenario.settings}


def seed_of(seed: int, name: str) -> int:
    """Derive a test case's seed, which is below 2**48, from the plan's `seed` and the test case's `name`."""
    return int.from_bytes(hashlib.sha256(f"{seed}/{name}".encode()).digest()[:6])


def example_files(system: str = DEFAULT_SYSTEM) -> list[Path]:
    """Return a system's example files, sorted by name. If it has none, return those of the default system."""
    maker = plugins.load(System, system)
    return sorted(maker.traits.examples.glob("*.yaml")) if maker.traits.examples else example_files()


def example_texts(system: str = DEFAULT_SYSTEM) -> Iterator[tuple[str, str]]:
    """Yield the file name and the text of every example scenario, sorted by name."""
    return ((file.name, file.read_text(encoding="utf-8")) for file in example_files(system))


def refuse_unknown(what: str, names: Sequence[str], allowed: tuple[str, ...]) -> None:
    """Raise UsageError if the option `--what` has a value that is not allowed."""
    for name in names:
        if name not in allowed:
            raise UsageError(f"--{what} {name}: unknown {what}{hint(name, allowed)}")
