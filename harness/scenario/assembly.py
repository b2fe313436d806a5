"""Builds the plugins that a scenario names: its backend, system, workload, faults, checkers and expectations.

The functions raise UsageError for an unknown name, SettingError for an invalid option, and PluginError for any
other exception in a plugin.
"""

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, cast

from msgspec.structs import replace

from harness import plugins
from harness.api.backend import Backend, Hosts
from harness.api.builtin_interfaces import Simulated
from harness.api.checker import Checker, Expectation
from harness.api.deployed_system import DeployedSystem
from harness.api.fault import Fault, effects_of
from harness.api.leaderless import LeaderlessSystem
from harness.api.protocol import ProtocolSimulator
from harness.api.steps import Inject
from harness.api.system import System, SystemConfig
from harness.api.workload import SetWorkload, Workload
from harness.errors import SettingError, UsageError
from harness.scenario import added_settings, plugin_checks, plugin_facts, secret_variables, system_file
from harness.scenario.scenario import CheckerSpec, Scenario
from harness.scenario.secret_references import resolve
from harness.scenario.workloads.sql import SqlWorkload
from harness.scenario.yaml_document import hint


def backend(scenario: Scenario, hosts: Hosts | None = None) -> Backend:
    """Return the backend. Raises UsageError if `hosts` are too few, or are given to a backend that uses none."""
    chosen = plugins.make(Backend, scenario.backend)
    plugin_checks.require_disk_model(scenario)
    # A system that is defined in a file may use other files in that directory, so the nodes need access to it.
    if ".py:" in scenario.system or plugins.is_yaml(scenario.system):
        chosen.refuse_directory(Path(scenario.system).parent)
    if hosts is None:
        if chosen.needs_hosts:
            raise UsageError(
                f"the backend {scenario.backend} runs on hosts; name them with --nodes-file or --node"
            )
        return chosen.for_system(_system_config(scenario, scenario.settings))
    if not chosen.needs_hosts:
        raise UsageError(
            f"the backend {scenario.backend} does not run on hosts; leave out --nodes-file and --node"
        )
    if len(hosts.hosts) < scenario.nodes:
        raise UsageError(
            f"{scenario.name} has {scenario.nodes} nodes, but only {len(hosts.hosts)} hosts are named"
        )
    return chosen.on_hosts(hosts)


def for_retry(scenario: Scenario) -> Scenario:
    """Return the scenario of a run's second attempt."""
    if not plugin_facts.is_deployment(scenario.system):
        return scenario
    fields = cast(DeployedSystem, system(scenario)).fields_for_retry()
    # The adapter has the values of the secrets, and the scenario must again have only references to them.
    return secret_variables.export(replace(scenario, **fields))


def protocol_simulator(system: str) -> ProtocolSimulator | None:
    """Return the simulator of a system's protocol, or None if it has none."""
    adapter = plugins.load(System, system)
    return adapter.protocol_simulator() if issubclass(adapter, Simulated) else None


def patience_s(scenario: Scenario) -> float:
    """Return the extra time that a slow backend gets for each phase of a run."""
    return plugins.make(Backend, scenario.backend).patience_s


def system(scenario: Scenario) -> System:
    """Build the system under test, with its thresholds for the scenario's level."""
    scenario = replace(scenario, settings=added_settings.with_mode_settings(scenario))
    built = _with_settings(scenario, scenario.settings)
    if scenario.level is None:
        return built
    # Only an instance knows its thresholds, because they may depend on other settings, such as the release.
    settings = built.traits.thresholds.at(scenario.level)
    return _with_settings(scenario, added_settings.merge(scenario, settings))


def _with_settings(scenario: Scenario, settings: Mapping[str, Any]) -> System:
    if plugins.is_yaml(scenario.system):
        return system_file.build(Path(scenario.system), settings, partial(_system, scenario))
    return _system(scenario, settings)


def _system(scenario: Scenario, settings: Mapping[str, Any]) -> System:
    built = plugins.make(System, scenario.system, _system_config(scenario, settings))
    plugin_checks.check_system(built, scenario)
    return built


def _system_config(scenario: Scenario, settings: Mapping[str, Any]) -> SystemConfig:
    resolved = replace(scenario, compose=resolve(scenario.compose), config=resolve(scenario.config))
    return resolved.system_config(resolve(settings))


def disk_mb(scenario: Scenario, system: System) -> int:
    """Return the size of each machine's disk: the scenario's choice, or else the system's."""
    return scenario.disk_mb or system.disk_mb


def workload(scenario: Scenario, system: System | None = None) -> Workload:
    """Build the workload. If a system is given, check that its client supports the workload's operations."""
    if plugins.is_yaml(scenario.workload):
        return SqlWorkload(Path(scenario.workload), scenario.workload_options, system)
    built = plugins.make(Workload, scenario.workload, resolve(scenario.workload_options))
    if built.checkers is not None and not built.checkers:
        raise UsageError(
            f"the workload {scenario.workload} names no checkers, so its writes would not be checked"
        )
    if isinstance(system, LeaderlessSystem) and not isinstance(built, SetWorkload):
        raise UsageError(f"{system.name} has no primary, so it can run only the workload `set`")
    if system and isinstance(built, SetWorkload) and built.peeks and system.contract().has_primary:
        raise SettingError("peek", "this option is only for a system without a primary")
    if built.least_clients > scenario.clients:
        raise SettingError(
            "clients",
            f"the workload needs {built.least_clients} clients (numbered 0 to {built.least_clients - 1}), "
            f"but the scenario has {scenario.clients}",
        )
    if system is not None and system.traits.client_class is not None:
        lacking = ", ".join(f for f in built.operations if not hasattr(system.traits.client_class, f))
        if lacking:
            raise UsageError(
                f"{system.name} cannot run the workload {scenario.workload}: its client lacks {lacking}"
            )
    return built


def fault(step: Inject, system: System | None = None) -> Fault:
    """Build the fault for a step of a scenario, and bind the fault to the system if one is given."""
    instance = plugins.make(Fault, step.fault, resolve(step.options))
    if system is not None:
        instance.bind(system)
    effects_of(instance)
    return instance


def checker(spec: CheckerSpec) -> Checker:
    """Build a checker."""
    names = plugins.installed("acked.checkers")
    if ".py" not in spec.name and spec.name not in names:
        raise UsageError(f"no checker is called '{spec.name}'{hint(spec.name, names)}")
    return plugins.make(Checker, spec.name, resolve(spec.options))


def expectations(expect: Mapping[str, Any]) -> Mapping[str, tuple[Expectation, Any]]:
    """Map each name in a scenario's `expect` section to its Expectation plugin and its parsed value."""
    options = {}
    for name, value in expect.items():
        known: Mapping[str, Expectation] = plugins.import_builtin("expectations")
        if name not in known:
            raise SettingError(str(name), f"unknown expectation {name!r}", tuple(sorted(known)))
        options[name] = known[name], known[name].read(name, value)
    return options
