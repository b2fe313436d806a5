"""Adjusts the timeouts, the settings and the load of a cluster to a fault scenario, and describes the changes.

Acked then tests something other than the user's exact configuration, so the report of a batch lists the `Notes`
of all its runs.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness.api.contract import Failover
from harness.api.fault_scenario import FaultScenario, ScenarioTiming
from harness.api.interfaces import Switchover
from harness.scenario import assembly
from harness.scenario.builtin import probe, timeouts
from harness.scenario.builtin.fault_scenarios import CRASH_POINTS, FAULT_SCENARIOS
from harness.scenario.builtin.matrix import FaultScenarioId
from harness.scenario.scenario import RATE, Scenario

_FULL_RATE = 10 * RATE
"""The rate under full load. It saturates a server that shares a small host with its clients and its replicas."""

_FULL_SIMULATED_RATE = 2 * RATE
"""The simulator spends CPU time on every operation, and cannot drop the operations that it has no time for."""


class Notes(Struct, frozen=True, kw_only=True):
    """The sentences that tell the reader of a report what Acked has adjusted for a test case."""

    timeouts: tuple[str, ...] = ()
    """Which of the system's timeouts were changed, and which could not be."""
    setup: tuple[str, ...] = ()
    """Which other settings were changed, and who replaces the primary."""


def fit_timeouts(scenario: Scenario, scenario_id: FaultScenarioId, least_s: float) -> tuple[Scenario, Notes]:
    """Lengthen the timeouts if all are below `least_s`, and shorten those that are too long to wait for."""
    longer = timeouts.to_lengthen(scenario, least_s)
    lengthened = tuple(
        f"{timeout.name} is {timeout.seconds:g} s. Acked used {to_s:g} s, because these machines are slow."
        for timeout, to_s in longer
    )
    scenario = timeouts.change(scenario, longer)
    shortened = timeouts.shorten(scenario)
    if scenario_id.name == probe.PROBE:
        return probe.prepare(shortened), Notes(timeouts=lengthened, setup=tuple(probe.notes(shortened)))
    return shortened, Notes(timeouts=(*lengthened, *timeouts.describe(scenario)))


def fit_cluster(scenario: Scenario, fault_scenario: FaultScenario, timing: ScenarioTiming) -> Scenario:
    """Return the scenario with the settings, the load and the phases that a fault scenario needs."""
    crash_points_s = 0.0
    # Only a scenario that cuts the power at crash points after its steps has a `search_s`.
    if search_s := round(fault_scenario.search_s(timing), 1):
        crash_points_s = scenario.crash_points_s or search_s
        if timing.real_database and scenario.rate == RATE:
            scenario = replace(scenario, rate=2 * RATE)  # more writes cause more snapshots
    reconnect_s = timing.contract.failover.reconnect_s or 0
    return replace(
        _with_load(scenario, fault_scenario, timing),
        crash_points_s=crash_points_s,
        unflushed_setup=scenario.unflushed_setup or fault_scenario.unflushed_setup,
        disk_log=scenario.disk_log or fault_scenario.disk_log,
        settings={
            **scenario.settings,
            **_file_settings(scenario, fault_scenario),
            **_client_timeouts(scenario, fault_scenario),
        },
        recovery_s=max(scenario.recovery_s, 1.5 * reconnect_s),
    )


def describe_cluster(scenario: Scenario, scenario_id: FaultScenarioId) -> Iterator[str]:
    """Yield a note on each setting that `fit_cluster` will change, and on who replaces the primary."""
    if assembly.is_deployment(scenario.system):
        return
    fault_scenario = scenario_id.fault_scenario(scenario.system)
    system = assembly.system(scenario)
    if fault_scenario.switchover and isinstance(system, Switchover):
        yield f"The switchover was done by {system.switchover_by}."
    if changed := {**_file_settings(scenario, fault_scenario), **_large_writes(scenario, fault_scenario)}:
        named = ", ".join(f"{name} = {value}" for name, value in changed.items())
        purpose = "the system soon needs new files or more disk space"
        if fault_scenario.long_logs:
            purpose = "records cross block boundaries and stay in the log"
        yield f"{scenario_id.name} ran with {named}, so that {purpose}."
    for name, value in _client_timeouts(scenario, fault_scenario).items():
        yield f"{scenario_id.name} ran with {name} = {value}, so that clients wait during a failover."
    if fault_scenario.failover and system.contract().failover.kind is Failover.MANUAL:
        yield (
            "This system has no automatic failover, so Acked promotes the most advanced replica. "
            "If the old primary is still running, Acked lets clients attempt writes on it before stopping it."
        )


def _with_load(scenario: Scenario, fault_scenario: FaultScenario, timing: ScenarioTiming) -> Scenario:
    """Return the scenario with its clients adjusted to the limits of a fault scenario."""
    clients = min(scenario.clients, fault_scenario.most_clients or scenario.clients)
    rate = scenario.rate
    if fault_scenario.full_load and rate == RATE:
        rate = _FULL_SIMULATED_RATE if assembly.is_simulator(scenario.backend) else _FULL_RATE
    rate_limits = filter(None, (rate, fault_scenario.most_rate))  # 0 means no limit
    patient_s = timing.patient_s if fault_scenario.patient_clients else 0.0
    return replace(
        scenario,
        clients=max(clients, fault_scenario.least_clients),
        rate=min(rate_limits, default=rate),
        operation_timeout_s=max(scenario.operation_timeout_s, fault_scenario.operation_timeout_s, patient_s),
        workload_options={**scenario.workload_options, **_large_writes(scenario, fault_scenario)},
    )


def _large_writes(scenario: Scenario, fault_scenario: FaultScenario) -> Mapping[str, Any]:
    """Return workload options that use up disk space quickly, by creating many long keys."""
    pads_keys = fault_scenario.small_files or fault_scenario.long_logs
    if not pads_keys or scenario.workload not in ("append", "mixed", "set"):
        return {}
    key_bytes = assembly.system(scenario).key_bytes
    large = {"key_bytes": key_bytes, "length": 5} if key_bytes else {}
    if scenario.workload == "set":
        large.pop("length", None)
    return {name: value for name, value in large.items() if name not in scenario.workload_options}


def _file_settings(scenario: Scenario, fault_scenario: FaultScenario) -> Mapping[str, Any]:
    """Return settings for how soon the system creates new files or snapshots, unless the user has set them."""
    traits = assembly.system(scenario).traits
    settings = traits.crash_settings if fault_scenario.small_files else {}
    if fault_scenario.long_logs:
        settings = traits.long_log_settings
    if fault_scenario is FAULT_SCENARIOS[CRASH_POINTS] or fault_scenario.disk_log:
        settings = traits.snapshot_settings
    return {name: value for name, value in settings.items() if name not in scenario.settings}


def _client_timeouts(scenario: Scenario, fault_scenario: FaultScenario) -> Mapping[str, Any]:
    """Return settings that keep the adapter's clients from giving up early, unless the user has set them."""
    longer = assembly.system(scenario).traits.probe_settings if fault_scenario.patient_clients else {}
    return {name: value for name, value in longer.items() if name not in scenario.settings}
