"""Builds the plugins that a scenario names: its backend, system, workload, faults, checkers and expectations.

The functions raise UsageError for an unknown name, SettingError for an invalid option, and PluginError for any
other exception in a plugin. A scenario may name a YAML file as its system. That file holds the settings for the
generic adapter, which is named `program`.
"""

import functools
import inspect
import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeVar, cast

from msgspec.structs import replace

from harness import plugins
from harness.api.backend import Backend, Hosts
from harness.api.background import BackgroundWork, Counted, Thresholds
from harness.api.builtin_interfaces import Simulated, UnknownReplication
from harness.api.checker import Checker, Expectation
from harness.api.deployed_system import DeployedSystem
from harness.api.fault import Fault, effects_of
from harness.api.fault_scenario import FaultScenario
from harness.api.interfaces import Maintenance
from harness.api.leaderless import LeaderlessSystem
from harness.api.options import is_port
from harness.api.planning import FuzzSpec
from harness.api.protocol import ProtocolSimulator
from harness.api.steps import Inject
from harness.api.system import INSTANCE_TRAITS, System, Timeout, Traits
from harness.api.workload import SetWorkload, Workload
from harness.errors import SettingError, UsageError
from harness.scenario import added_settings, yaml_document
from harness.scenario.fields import Validator
from harness.scenario.scenario import CheckerSpec, Scenario
from harness.scenario.yaml_document import YamlNode, hint

_DEFAULTS = "scenario_defaults"


def backend(scenario: Scenario, hosts: Hosts | None = None) -> Backend:
    """Return the backend. Raises UsageError if `hosts` are too few, or are given to a backend that uses none."""
    chosen = plugins.make(Backend, scenario.backend)
    require_disk_model(scenario)
    # A system that is defined in a file may use other files in that directory, so the nodes need access to it.
    if ".py:" in scenario.system or plugins.is_yaml(scenario.system):
        chosen.refuse_directory(Path(scenario.system).parent)
    if hosts is None:
        if chosen.needs_hosts:
            raise UsageError(
                f"backend: {scenario.backend} runs on hosts; name them with --nodes-file or --node"
            )
        return chosen.for_system(scenario.system_config(scenario.settings))
    if not chosen.needs_hosts:
        raise UsageError(
            f"backend: {scenario.backend} does not run on hosts; leave out --nodes-file and --node"
        )
    if len(hosts.hosts) < scenario.nodes:
        raise UsageError(
            f"{scenario.name} has {scenario.nodes} nodes, but only {len(hosts.hosts)} hosts are named"
        )
    return chosen.on_hosts(hosts)


def require_disk_model(scenario: Scenario) -> None:
    """Raise UsageError if the scenario chooses a mount option that its backend would ignore."""
    if scenario.auto_da_alloc and not plugins.load(Backend, scenario.backend).mounts_ext4:
        raise UsageError(
            f"the backend {scenario.backend} has no ext4 disks; remove auto_da_alloc, or use the backend local"
        )


def require_compatible(system: str, backend: str) -> None:
    """Raise UsageError if a system can never run on a backend."""
    only = plugins.load(System, system).traits.only_backend
    no_shell = plugins.load(Backend, backend).no_shell
    # An adapter from another package may only connect to servers, and then needs no shell.
    group = System.entry_point_group
    built_in = system in plugins.installed(group) and system not in plugins.third_party(group)
    if only:
        why = "" if backend == only else f"it needs the backend {only}"
    elif is_simulator(backend) and not can_simulate(system):
        why = "it needs machines that run real programs, as with the backend local"
    else:
        why = no_shell if built_in or plugins.is_yaml(system) else ""
    if why:
        raise UsageError(f"{system} cannot run on the backend {backend}: {why}")


def is_simulator(backend: str) -> bool:
    """Return whether a backend is simulated."""
    return plugins.load_installed(Backend, backend).simulated


def runs_on(backend: str) -> str:
    """Return what a backend runs the nodes on, or "" if it does not say or is not installed."""
    return plugins.load_installed(Backend, backend).runs_on


def is_endpoints(backend: str) -> bool:
    """Return whether a backend runs no programs of Acked's, because the user supplies the servers."""
    return bool(plugins.load_installed(Backend, backend).no_shell)


def is_deployment(system: str) -> bool:
    """Return whether a system is the user's own deployment, whose machines Acked must discover."""
    return issubclass(plugins.load_installed(System, system), DeployedSystem)


def for_retry(scenario: Scenario) -> Scenario:
    """Return the scenario of a run's second attempt."""
    if not is_deployment(scenario.system):
        return scenario
    return replace(scenario, **cast(DeployedSystem, system(scenario)).fields_for_retry())


def runs_on_hosts(backend: str) -> bool:
    """Return whether a backend runs on hosts that the user names."""
    return plugins.load(Backend, backend).needs_hosts


def is_exclusive(backend: str) -> bool:
    """Return whether a backend allows only one run at a time, because its runs would use the same servers."""
    return plugins.load(Backend, backend).exclusive


def is_remote(backend: str) -> bool:
    """Return whether a backend's machines are the user's hosts, or are created once for all runs."""
    return plugins.load(Backend, backend).remote


def can_simulate(system: str) -> bool:
    """Return whether a system runs on simulated machines."""
    return issubclass(plugins.load(System, system), Simulated)


def knows_mode(system: str) -> bool:
    """Return whether the mode in a system's contract describes how the system really replicates."""
    return not issubclass(plugins.load(System, system), UnknownReplication)


def has_primary(system: str) -> bool:
    """Return False for a `LeaderlessSystem`, and for a YAML system whose contract has the field `copies`."""
    if plugins.is_yaml(system):
        return (
            "copies" not in yaml_document.read(yaml_document.read_text(Path(system)), system)["contract"].keys
        )
    return not issubclass(plugins.load(System, system), LeaderlessSystem)


def has_protocol_simulator(system: str) -> bool:
    """Return whether an adapter supplies a simulator of its protocol, without loading that simulator."""
    return plugins.implements(plugins.load(System, system), Simulated.protocol_simulator)


def protocol_simulator(system: str) -> ProtocolSimulator | None:
    """Return the simulator of a system's protocol, or None if it has none."""
    adapter = plugins.load(System, system)
    return adapter.protocol_simulator() if issubclass(adapter, Simulated) else None


def patience_s(scenario: Scenario) -> float:
    """Return the extra time that a slow backend gets for each phase of a run."""
    return plugins.make(Backend, scenario.backend).patience_s


def declared_defaults(system: str) -> YamlNode:
    """Return the `scenario_defaults` of an adapter or of a system's YAML file, without validating them."""
    if plugins.is_yaml(system):
        return yaml_document.read(yaml_document.read_text(Path(system)), system)[_DEFAULTS]
    declared = plugins.load(System, system).traits.scenario_defaults
    return yaml_document.of_value({_DEFAULTS: declared}, system)[_DEFAULTS]


def system(scenario: Scenario) -> System:
    """Build the system under test, with the thresholds that the scenario selects."""
    built = _with_settings(scenario, scenario.settings)
    if scenario.thresholds is None:
        return built
    # Only an instance knows its thresholds, because they may depend on other settings, such as the release.
    thresholds = built.traits.thresholds.at(scenario.thresholds)
    return _with_settings(scenario, added_settings.merge(scenario, thresholds))


def _with_settings(scenario: Scenario, settings: Mapping[str, Any]) -> System:
    if plugins.is_yaml(scenario.system):
        return build(Path(scenario.system), settings, partial(_system, scenario))
    return _system(scenario, settings)


def _system(scenario: Scenario, settings: Mapping[str, Any]) -> System:
    built = plugins.make(System, scenario.system, scenario.system_config(settings))
    # `System.__init__` sets this attribute.
    if not hasattr(built, "_last_statuses"):
        raise UsageError(f"the `__init__` of {built.name} must begin with `super().__init__(config)`")
    if not isinstance(built.ports, Mapping) or not all(map(is_port, built.ports.values())):
        raise UsageError(f"the `ports` of {built.name} must map names to port numbers, not {built.ports!r}")
    is_sequence = isinstance(built.timeouts, tuple | list)
    if not is_sequence or not all(isinstance(timeout, Timeout) for timeout in built.timeouts):
        raise UsageError(f"the `timeouts` of {built.name} must be a tuple of Timeout, not {built.timeouts!r}")
    _check_patterns(built, "intended_exits", built.intended_exits, "exit")
    _check_patterns(built, "corruption_messages", built.corruption_messages, "line")
    for pair in built.copy_messages:
        _check_patterns(built, "copy_messages", pair, "line")
    _check_traits(built)
    _check_background_work(built)
    with plugins.translate_errors(f"the contract of {type(built).__name__}"):
        contract = built.contract()
    if contract.has_primary == isinstance(built, LeaderlessSystem):
        raise UsageError(
            f"{built.name} must derive from LeaderlessSystem exactly if its contract has no primary"
        )
    mode = contract.mode
    # With a configuration file, the mode is derived from the system, and `scenario_file.build` compares them.
    if mode != scenario.mode and scenario.config is None:
        why = f"with these nodes and settings, {built.name} has the mode {mode}, not {scenario.mode}"
        raise SettingError("mode", why, (mode,))
    return built


def _check_traits(system: System) -> None:
    """Reject traits that an instance has changed although Acked reads them from the class."""
    of_class = type(system).traits
    if not isinstance(system.traits, Traits):
        raise UsageError(f"the `traits` of {system.name} must be a Traits, not {system.traits!r}")
    for field in Traits.__struct_fields__:
        if field not in INSTANCE_TRAITS and getattr(system.traits, field) != getattr(of_class, field):
            raise UsageError(f"{system.name} must set the trait `{field}` on its class, not in `__init__`")


def _check_background_work(system: System) -> None:
    if not isinstance(system.traits.thresholds, Thresholds):
        raise UsageError(f"the trait `thresholds` of {system.name} must be a Thresholds")
    for kind, message in system.background_work.items():
        if not isinstance(kind, BackgroundWork):
            raise UsageError(
                f"a key in the `background_work` of {system.name} is no BackgroundWork: {kind!r}"
            )
        if not isinstance(message, Counted):
            _check_patterns(system, "background_work", (message,), "line")
    if not isinstance(system, Maintenance):
        return
    for name in system.background_operations:
        effects = system.operations.get(name, ())  # a subclass may have replaced the inherited mapping
        if effects is None or effects or not inspect.iscoroutinefunction(getattr(system, name, None)):
            raise UsageError(
                f"the background operation {name!r} of {system.name} must be an async method, "
                f"and `operations` must list it without effects: {{{name!r}: ()}}"
            )


def _check_patterns(system: System, field: str, patterns: Sequence[str], subject: str) -> None:
    if isinstance(patterns, str):
        raise UsageError(f"the `{field}` of {system.name} must be a list of regular expressions")
    for pattern in patterns:
        try:
            matches_everything = re.search(pattern, "")
        except (re.error, TypeError) as error:
            raise SettingError(field, f"{pattern!r} is not a regular expression: {error}") from error
        if matches_everything:
            raise SettingError(field, f"{pattern!r} matches every {subject}; quote the server's message")


def disk_mb(scenario: Scenario, system: System) -> int:
    """Return the size of each machine's disk: the scenario's choice, or else the system's."""
    return scenario.disk_mb or system.disk_mb


def workload(scenario: Scenario, system: System | None = None) -> Workload:
    """Build the workload. If a system is given, check that its client supports the workload's operations."""
    built = plugins.make(Workload, scenario.workload, scenario.workload_options)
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
    instance = plugins.make(Fault, step.fault, step.options)
    if system is not None:
        instance.bind(system)
    effects_of(instance)
    return instance


def checker(spec: CheckerSpec) -> Checker:
    """Build a checker."""
    names = plugins.installed("acked.checkers")
    if ".py" not in spec.name and spec.name not in names:
        raise UsageError(f"no checker is called '{spec.name}'{hint(spec.name, names)}")
    return plugins.make(Checker, spec.name, spec.options)


def expectations(expect: Mapping[str, Any]) -> Mapping[str, tuple[Expectation, Any]]:
    """Map each name in a scenario's `expect` section to its Expectation plugin and its parsed value."""
    options = {}
    for name, value in expect.items():
        known: Mapping[str, Expectation] = plugins.import_builtin("expectations")
        if name not in known:
            raise SettingError(str(name), f"unknown expectation {name!r}", tuple(sorted(known)))
        options[name] = known[name], known[name].read(name, value)
    return options


T = TypeVar("T")


def build(path: Path, changes: Mapping[str, Any], make: Callable[[Mapping[str, Any]], T]) -> T:
    """Read the settings in a system's YAML file, apply a scenario's `changes`, and call `make` with the result.

    A change replaces a setting, but if both values are mappings, they are merged. Raises ScenarioError for an
    error in the file, and SettingError for an error in the changes.
    """
    root = yaml_document.load(path)
    validator = Validator(root, "a system", path.parent)
    settings = {"name": path.stem, **root.plain()}
    settings.pop(_DEFAULTS, None)
    for name, value in changes.items():
        mergeable = isinstance(value, dict) and isinstance(settings.get(name), dict)
        settings[name] = settings[name] | value if mergeable else value
    settings["directory"] = str(path.parent / str(settings.get("directory", "")))
    try:
        return make(settings)
    except SettingError as error:
        name = error.field.partition(".")[0]
        # Report the error in the system's file, unless the setting or the mode came from the scenario.
        if name not in changes and (name != "mode" or name in root.keys):
            validator.reject_setting(error, root, root, also=[_DEFAULTS])
            validator.finish()
        raise


_GROUP = "acked.faults"

FUZZ_ORDER = (
    "kill",
    "pause",
    "slow",
    "power-cut",
    "disk-loss",
    "partition",
    "promote",
    "flaky",
    "clog",
    "reset",
    "slow-disk",
    "flush-error",
    "disk-full",
    "clock-drift",
    "clock-jump",
    "bit-rot",
    "lying-flush",
    "stop",
    "switchover",
    "flush-stall",
)
"""All built-in faults that `acked fuzz` can generate.

The scenario that a seed generates depends on this order, so add a new fault at the end.
"""


@functools.cache
def in_fuzzing() -> Mapping[str, FuzzSpec]:
    """Return how the fuzzer generates each fault. Raises UsageError or PluginError if a fault cannot be loaded.

    The built-in faults come first, in `FUZZ_ORDER`. Third-party faults follow, sorted by name.
    """
    specs = _declared("in_fuzzing", lambda value: isinstance(value, FuzzSpec), "a FuzzSpec")
    built_in = sorted(filter(is_built_in, specs), key=FUZZ_ORDER.index)
    third_party = [name for name in specs if name not in built_in]
    return {name: specs[name] for name in (*built_in, *third_party)}


@functools.cache
def in_matrix() -> Mapping[str, Mapping[str, FaultScenario]]:
    """Return the scenarios that each fault declares, by label. Raises the same errors as `in_fuzzing`."""
    return _declared("in_matrix", _are_fault_scenarios, "a mapping of labels to FaultScenario")


def _are_fault_scenarios(value: object) -> bool:
    return isinstance(value, Mapping) and all(isinstance(entry, FaultScenario) for entry in value.values())


def is_built_in(name: str) -> bool:
    """Return whether a fault comes with Acked, as opposed to a third-party package."""
    return name not in plugins.third_party(_GROUP)


def _declared(attribute: str, is_valid: Callable[[object], bool], expected: str) -> Mapping[str, Any]:
    """Return a class attribute of each installed fault that sets it. `expected` describes a valid value."""
    by_name = {}
    for name in plugins.installed(_GROUP):
        with plugins.translate_errors(f"the fault {name} cannot be loaded"):
            declared = getattr(plugins.load(Fault, name), attribute)
        if is_valid(declared):
            by_name[name] = declared
        elif declared is not None:
            raise UsageError(f"the fault {name}: its {attribute} is {declared!r:.100}, not {expected}")
    return by_name
