"""Builds a *fuzz target*, the constraints on generated scenarios, from the user's command-line options.

A command first calls `fuzz_target`, which validates the options. After it has provisioned the backend, it calls
`fit`, which removes the faults that cannot be injected there.

A *planted bug* is one that was added to a system on purpose. Its *hints* are the modes, settings and faults that
are known to expose it. `bugs` and `bug_named` look up such bugs, and `planted` returns the hints of one.
"""

import difflib
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from harness import plugins
from harness.api.builtin_interfaces import PlantedBugs
from harness.api.capabilities import WipeableDisk
from harness.api.contract import Mode
from harness.api.planning import BUG, Bug
from harness.api.system import System
from harness.batch.plan.availability import on_backend
from harness.errors import UsageError
from harness.features.fuzzing import fault_steps, scenarios
from harness.features.fuzzing.scenarios import NODES, FuzzTarget
from harness.run.start import capabilities
from harness.scenario import overrides, plugin_checks, plugin_facts, scenario, scenario_file
from harness.scenario.builtin.matrix import advise_option
from harness.scenario.fault_catalog import in_fuzzing
from harness.scenario.overrides import Override
from harness.scenario.scenario import WORKLOAD_FIELDS, Scenario
from harness.scenario.scenario_file import LEAST_NODES
from harness.scenario.yaml_document import ScenarioError
from harness.text import suggest

MOST_NAMES = 20
"""An error message lists up to this many valid names. If there are more, it lists the `NEAREST` best matches."""
NEAREST = 6

REAL_PATIENCE = {"ready_s": 180.0, "recovery_s": 60.0}
"""The startup and recovery limits for real servers. They are generous because several runs share the host."""

_GENERATED = ("name", "system", "mode", "nodes", "backend", "seed", "steps", "faults", "generated")
"""The scenario fields that the fuzzer sets, and that `--set` therefore may not change."""


def fuzz_target(
    *,
    system: str = scenario.DEFAULT_SYSTEM,
    backend: str | None = None,
    changes: Sequence[Override] = (),
    modes: Sequence[str] = (),
    faults: Sequence[str] = (),
    nodes: int | None = None,
    bug: str | None = None,
    no_hints: bool = False,
) -> FuzzTarget:
    """Return the fuzz target for the user's options; raises UsageError for an unknown name.

    `bug` names a planted bug. `modes` and `faults` then default to its hints, unless `no_hints` is set. `changes`
    come from `--set`.
    """
    if no_hints and bug is None:
        raise UsageError("--no-hints needs --bug. Run `acked list bugs` to see all planted bugs.")
    named_faults = tuple(one_of(name, in_fuzzing(), "--fault") for name in faults)
    hints = FuzzTarget() if bug is None else planted(bug_named(bug, system))
    if no_hints:
        hints = FuzzTarget(settings={BUG: bug})
    target_modes = tuple(Mode(one_of(name, tuple(Mode), "--mode")) for name in modes) or hints.modes
    for mode in target_modes or tuple(Mode):
        least, why = LEAST_NODES[mode]
        if nodes is not None and nodes < least:
            raise UsageError(f"--nodes {nodes}: too few for {mode}, which needs at least {least}, {why}")
    backend = backend or (
        scenario.SIMULATOR if plugin_facts.can_simulate(system) else scenario.DEFAULT_BACKEND
    )
    plugin_checks.require_compatible(system, backend)
    system_defaults = scenario_file.system_defaults(system)
    nodes = nodes or system_defaults.get("nodes")
    options = overrides.of_options(system=system, backend=backend, nodes=nodes or NODES)
    valid_scenarios = _scenario_for_each_mode(target_modes, [*options, *changes])
    changed_fields = _changed_fields(changes)
    # The fuzzer generates no values for the fields that the user or the adapter has set.
    assigned_fields = changed_fields.union(system_defaults) - {"nodes"}
    base_scenario = valid_scenarios[0]
    if plugin_facts.is_deployment(system):
        nodes = base_scenario.nodes
    elif plugin_facts.is_remote(backend):  # all seeds share the same machines
        nodes = nodes or hints.nodes or NODES
    if len(valid_scenarios) != len(Mode):  # an empty tuple means all modes, so name the valid ones
        target_modes = tuple(valid.mode for valid in valid_scenarios)
    if not plugin_facts.is_simulator(backend):
        for name, least_s in REAL_PATIENCE.items():
            if name not in changed_fields:
                declared_s = getattr(base_scenario, name)
                base_scenario = replace(base_scenario, **{name: max(least_s, declared_s)})
                assigned_fields.add(name)
    return replace(
        hints,
        system=system,
        backend=backend,
        modes=target_modes,
        settings={**hints.settings, **base_scenario.settings},
        base_scenario=base_scenario,
        assigned=frozenset(assigned_fields),
        faults=named_faults or hints.faults,
        nodes=hints.nodes if nodes is None else nodes,
    )


def fit(fuzz_target: FuzzTarget, named_faults: Collection[str] = ()) -> FuzzTarget:
    """Return the fuzz target without the faults that the chosen backend cannot inject on this host.

    The caller must have provisioned the backend. Raises UsageError if the backend or the system cannot run here,
    or if one of `named_faults`, which the user has asked for, cannot be injected.
    """
    backend = fuzz_target.backend
    if plugin_facts.is_simulator(backend):
        return fuzz_target
    if plugin_facts.runs_on_hosts(backend):
        raise UsageError(f"--backend {backend}: fuzzing cannot run on your own hosts; choose another backend")
    fault_needs = (need for fault in in_fuzzing() for need in fault_steps.needs(fault).values())
    # Check the capabilities of the machines. A `plugins.Interface` is a capability of the system instead.
    needs_by_name = {
        need.__name__: (need,)
        for need in (*capabilities.BUILT_IN, *fault_needs)
        if not issubclass(need, plugins.Interface)
    }
    sample = replace(scenarios.scenario(0, fuzz_target), steps=(), faults=())
    # The entry "" is a scenario without faults, which shows whether the system runs on the backend at all.
    availability = on_backend(backend, {"": sample, **needs_by_name})
    if availability[""].works is False:
        raise UsageError(f"on the backend {backend}: {availability[''].why}")
    lacking = tuple(sorted(name for name in needs_by_name if availability[name].works is False))
    fuzz_target = replace(fuzz_target, lacking=lacking)
    # If the number of copies is unknown, a random plan could destroy every copy of a write.
    if not (plugin_facts.knows_mode(sample.system) or named_faults):
        fuzz_target = replace(fuzz_target, lacking=(*fuzz_target.lacking, WipeableDisk.__name__))
    possible = fault_steps.possible(fuzz_target.lacking)
    if impossible := [name for name in named_faults if name not in possible]:
        raise UsageError(
            f"--fault {impossible[0]}: the {backend} backend cannot inject this fault on this host"
        )
    return replace(fuzz_target, faults=tuple(name for name in fuzz_target.faults if name in possible))


def _scenario_for_each_mode(target_modes: Sequence[Mode], changes: Sequence[Override]) -> list[Scenario]:
    """Return a valid scenario for each of the modes. If there are none, use every supported mode."""
    if any(change.path[0] == "config" for change in changes):
        if len(target_modes) > 1:
            raise UsageError("--mode: a configuration has only one mode, so state at most one")
        if not target_modes:
            return [scenario_file.parse({"name": "fuzz"}, "fuzz", changes)]
    valid_scenarios = []
    refusals = []
    for mode in target_modes or Mode:
        try:
            mode_override = overrides.of_options(mode=mode.value)
            valid_scenarios.append(scenario_file.parse({"name": "fuzz"}, "fuzz", [*mode_override, *changes]))
        except ScenarioError as error:
            refusals.append(error)
    if refusals and (target_modes or not valid_scenarios):
        raise refusals[0]
    return valid_scenarios


def _changed_fields(changes: Sequence[Override]) -> set[str]:
    """Return the fields of `Scenario` that the changes set. Raises UsageError for one that the fuzzer sets."""
    names = set()
    for change in changes:
        field, *subpath = change.path
        if field in _GENERATED:
            raise UsageError(f"{change.label}: the fuzzer sets this field; {advise_option(field)}")
        if field != "workload":
            names.add(scenario_file.attribute_of(field))
            continue
        # The key comes from the path, as in `workload.rate`, or from a mapping. Any other value names a workload.
        for key in subpath[:1] or change.node.keys or ["name"]:
            names |= {key} if key in WORKLOAD_FIELDS else {"workload", "workload_options"}
    return names


def planted(bug: Bug) -> FuzzTarget:
    """Return the fuzz target with the modes, settings and faults that expose a planted bug."""
    return FuzzTarget(
        modes=bug.where.modes,
        faults=tuple(name for name in bug.needs if name in in_fuzzing()),
        nodes=bug.where.nodes,
        settings={**bug.where.settings, BUG: bug.name},
        workload=bug.where.workload,
        fault_scenario=bug.where.fault_scenario,
    )


def bug_named(name: str, system: str = scenario.DEFAULT_SYSTEM) -> Bug:
    """Return the planted bug with this name; raises UsageError for an unknown name."""
    known = bugs(system)
    if not known:
        raise UsageError(f"{system} has no planted bugs, so {name} cannot be enabled")
    return known[one_of(name, known, "the planted bug")]


def bugs(system: str = scenario.DEFAULT_SYSTEM) -> Mapping[str, Bug]:
    """Return the planted bugs of a system, by name."""
    adapter = plugins.load(System, system)
    return adapter.planted_bugs if issubclass(adapter, PlantedBugs) else {}


def one_of(name: str, names: Iterable[str], option: str) -> str:
    """Return `name` if it is among `names`. Otherwise raise a UsageError that suggests similar names."""
    names = tuple(names)
    if name in names:
        return name
    known = f"known: {', '.join(names)}"
    if len(names) > MOST_NAMES:
        nearest = difflib.get_close_matches(name, names, n=NEAREST, cutoff=0.0)
        known = f"the nearest of {len(names)} are: {', '.join(nearest)}"
    raise UsageError(f"{option} {name}: unknown name ({known}){suggest(name, names)}")
