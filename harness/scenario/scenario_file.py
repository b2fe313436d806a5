"""Reads and writes scenario files. All errors in a file are reported together.

Every command gets its scenarios from `parse` or `build`. They alone decide that overrides take precedence over the
given fields, and those over the system's defaults. The matrix and the fuzzer then supply what they vary.

This module checks the fields against the types and ranges that `Scenario` and `FaultStep` declare. Each plugin
checks its own options when it is built, so parsing a scenario also builds its system and its workload.

The field `faults` is a list of steps. Each step is one fault with its target and times:

- {partition: {shape: primary-isolated}, target: primary, at_s: 1.5, for_s: 2, as: cut}
- {pause: {}, target: $cut, at_s: 2}

A `YamlNode` is a value with its position in the file. A `Validator` records errors at those positions, and raises
them all in `finish`. `validator.plugin(build, named, *options)` calls `build`, and returns None if the plugin is
rejected. The nodes only locate the error: an invalid option is reported at its key in the first of `options` that
has it, and any other error at `named`.

Two fields let users test their own setup. `config` names a server's configuration files, from which the mode is
derived. `compose` describes a *deployment* of containers, and implies the system and the backend.
"""

import bisect
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from harness import plugins
from harness.api.backend import Backend
from harness.api.checker import OfInjection
from harness.api.compose import COMPOSE, Compose
from harness.api.configuration import Configuration
from harness.api.contract import Failover, Guarantee, Mode
from harness.api.interfaces import ServerConfiguration
from harness.api.leaderless import LeaderlessSystem
from harness.api.steps import (
    MOST_REPETITIONS,
    NOTHING,
    FaultStep,
    Precondition,
    PreconditionKind,
    Repeat,
)
from harness.api.system import System
from harness.api.workload import Workload
from harness.errors import UsageError
from harness.scenario import assembly, fields, overrides, yaml_document
from harness.scenario.fields import Readers, Validator
from harness.scenario.overrides import Override
from harness.scenario.scenario import (
    DEFAULT_SYSTEM,
    DEFAULT_WORKLOAD,
    ROLES,
    ROLES_BY_COUNT,
    WORKLOAD_FIELDS,
    CheckerSpec,
    Scenario,
    numbered_replicas,
)
from harness.scenario.yaml_document import InvalidValue, YamlNode, hint

Content = str | Mapping[str, Any]
"""The text of a scenario file, or its fields."""

_TOP_LEVEL: Readers = {
    **fields.readers_of(Scenario, without=(*WORKLOAD_FIELDS, "workload_options")),
    "workload": None,  # a name or a mapping
}
_WORKLOAD: Readers = {
    "name": fields.text,
    **{name: reader for name, reader in fields.readers_of(Scenario).items() if name in WORKLOAD_FIELDS},
}
_SYSTEM_DEFAULTS: Readers = {
    name: _TOP_LEVEL[name] for name in ("ready_s", "recovery_s", "operation_timeout_s", "workload")
}

LEAST_NODES: Mapping[Mode, tuple[int, str]] = {
    Mode.SEMI_SYNC: (2, "a primary and a replica that confirms"),
    Mode.SEMI_SYNC_MEMORY: (2, "a primary and a replica that confirms"),
    Mode.SYNC: (2, "a primary and at least one other member of the sync set"),
    Mode.QUORUM: (3, "a majority that survives the loss of a node"),
    Mode.HYBRID: (3, "a pair and a third site"),
}
"""The minimum number of nodes for each mode, and the reason."""


def load(path: Path, changes: Sequence[Override] = ()) -> Scenario:
    """Read a scenario file and apply overrides. Paths of plugins are relative to the file."""
    return parse(yaml_document.read_text(path), str(path), changes, base=path.parent)


def change(scenario: Scenario, changes: Sequence[Override], *, mode: bool = True) -> Scenario:
    """Apply changes to a scenario and validate the result. Raises ScenarioError. `mode` is passed to `plain`."""
    if any(change.path == ("workload", "name") for change in changes):
        # Another workload must not inherit the options that the system declares for its own.
        declared = system_defaults(scenario.system).get("workload_options", {})
        options = dict(item for item in scenario.workload_options.items() if item not in declared.items())
        scenario = replace(scenario, workload_options=options)
    return parse(plain(scenario, mode=mode), "", changes)


def parse(
    content: Content, source: str, changes: Sequence[Override] = (), *, base: Path | None = None
) -> Scenario:
    """Parse a scenario. Raises ScenarioError. `source` is the name of the content in error messages."""
    return build(content, source, changes, base=base)[0]


def build(
    content: Content, source: str, changes: Sequence[Override] = (), *, base: Path | None = None
) -> tuple[Scenario, System, Workload]:
    """Parse a scenario, and return it with the system and the workload that were built to validate it."""
    if isinstance(content, str):
        root = yaml_document.read(content, source)
    else:
        root = yaml_document.of_value(content, source)
    root = overrides.applied(root, changes)
    validator = Validator(root, "a scenario", base or Path())
    scenario = _read_fields(root, validator)
    system = None
    workload = None
    # Build a plugin only if its fields are valid, so that no mistake is reported twice.
    if validator.valid("backend"):
        validator.plugin(partial(plugins.load, Backend, scenario.backend), root["backend"], root)
    if validator.valid("backend", "auto_da_alloc"):
        validator.plugin(partial(assembly.require_disk_model, scenario), root["auto_da_alloc"], root)
    if validator.valid("system", "mode", "nodes", "config", COMPOSE, "settings", "seed"):
        system = validator.plugin(partial(assembly.system, scenario), root["system"], root["settings"], root)
    if system is not None and scenario.config is not None:
        mode = system.contract().mode
        if "mode" in root.keys and mode is not scenario.mode:
            message = f"the configuration implies {mode}, not {scenario.mode}: remove the field `mode`"
            validator.reject(root["mode"], message)
        scenario = replace(scenario, mode=mode)
    if validator.valid("workload"):
        node = root["workload"]
        workload = validator.plugin(partial(assembly.workload, scenario, system), node, node, also=_WORKLOAD)
    scenario = replace(scenario, faults=read(root["faults"], validator, scenario, system))
    if validator.valid("faults"):
        _check_expectations(scenario, root["expect"], validator)
    validator.finish()
    assert system is not None and workload is not None, "a failed build always records an error"
    return scenario, system, workload


def dump(scenario: Scenario) -> str:
    """Return the scenario as the text of a file that `parse` reads back as an equal scenario."""
    return yaml_document.quote(plain(scenario))


def plain(scenario: Scenario, *, mode: bool = True) -> dict[str, Any]:
    """Return the fields of a scenario as they are written in a file.

    If the scenario has a server configuration (`config`), parsing can derive the mode. The field `mode` is then
    written only if the argument `mode` is true and a running server has reported its settings.
    """
    workload = {"name": scenario.workload, "clients": scenario.clients, "rate": scenario.rate}
    if scenario.quiet_s:
        workload["quiet_s"] = scenario.quiet_s
    values: dict[str, Any] = {
        **msgspec.to_builtins(scenario),
        "workload": {**workload, **scenario.workload_options},
        "faults": [entry(step) for step in scenario.faults],
        "checkers": [{spec.name: spec.options} if spec.options else spec.name for spec in scenario.checkers],
    }
    # `answers` holds the settings that a server has reported. It is empty until a server has run with `config`.
    if scenario.config and not (mode and scenario.config.answers):
        values["mode"] = None
    return {name: values[name] for name in _TOP_LEVEL if _is_set(values[name])}


def _is_set(value: object) -> bool:
    """Return whether a file must contain a value. The number 0 counts as set, although it equals False."""
    return value is not False and value not in (None, "", {}, [])


def implied_fields(names: Collection[str]) -> Mapping[str, Any]:
    """Return the fields whose values are determined in a scenario that has the fields `names`."""
    implied = {"system": COMPOSE, "backend": COMPOSE, "mode": Mode.ASYNC, "ip": 4, "config": None}
    return implied if COMPOSE in names else {}


def system_of(changes: Sequence[Override]) -> str:
    """Return the system that these overrides name or imply, or else the default system."""
    named = [str(change.node.plain()) for change in changes if change.path == ("system",)]
    if named:
        return named[-1]
    implied = implied_fields([change.path[0] for change in changes])
    return str(implied.get("system", DEFAULT_SYSTEM))


def system_defaults(system: str) -> dict[str, Any]:
    """Return the `scenario_defaults` of a system as attributes of `Scenario`. Raises UsageError or PluginError.

    The result has either both `workload` and `workload_options`, or neither.
    """
    declared = assembly.declared_defaults(system)
    implied = {} if assembly.has_primary(system) else {"workload": "set", "workload_options": {}}
    if declared.value is None:
        return implied
    validator = Validator(declared, "the value", Path())
    values = implied | validator.table(declared, _SYSTEM_DEFAULTS, homes=dict.fromkeys(_WORKLOAD, "workload"))
    if "workload" in declared.keys:
        values |= _read_workload(declared["workload"], validator)
    if "quiet_s" in values:  # `plain` omits a `quiet_s` of 0, which therefore could not override a default
        validator.reject_key(declared["workload"]["quiet_s"], "set this in a scenario instead")
    validator.finish()
    options = values.pop("workload_options", {})
    if options or "workload" in values:
        return {"workload": DEFAULT_WORKLOAD, "workload_options": options, **values}
    return values


def deployment_overrides(scenario: Scenario) -> tuple[Override, ...]:
    """Return overrides that give another scenario the same deployment, guarantee and timeouts."""
    names = (COMPOSE, "guarantee", "ready_s", "recovery_s", "operation_timeout_s")
    return tuple(overrides.of_value("--compose", name, getattr(scenario, name)) for name in names)


def _read_fields(root: YamlNode, validator: Validator) -> Scenario:
    """Read everything except the faults. An invalid field gets its default, so that validation can continue."""
    # For a workload's key at the top level, `homes` makes the error say that it belongs below `workload`.
    values = validator.table(root, _TOP_LEVEL, homes=dict.fromkeys(_WORKLOAD, "workload"))
    if "workload" in root.keys:
        values |= _read_workload(root["workload"], validator)
    if "system" in values:
        values["system"] = validator.plugin_name(values["system"], root["system"])
        defaults = validator.plugin(partial(system_defaults, values["system"]), root["system"], root)
        values = _with_defaults(values, defaults or {})
    checkers = (validator.read(node, partial(_read_checker, validator)) for node in root["checkers"].elements)
    values["checkers"] = tuple(filter(None, checkers))
    validator.require(root, "name", "say in a few words what the scenario shows")
    if COMPOSE in root.keys:
        values = _with_deployment(values, root, validator)
    elif "config" not in root.keys:
        validator.require(root, "mode", f"allowed: {', '.join(Mode)}")
    elif validator.valid("system"):
        read = partial(_read_config, values.get("system", DEFAULT_SYSTEM), validator)
        values["config"] = validator.read(root["config"], read)
    scenario = Scenario(**{"name": "unnamed", "mode": Mode.ASYNC, **values})
    least, why = LEAST_NODES.get(scenario.mode, (1, ""))
    alone = scenario.mode is Mode.QUORUM and scenario.nodes == 1  # a single node is a valid quorum
    # The minimum does not apply if the user supplies the servers, as with the backends `external` and `compose`.
    too_few = scenario.nodes < least and not alone and not assembly.is_endpoints(scenario.backend)
    if too_few and not _is_leaderless(scenario.system):
        message = f"{scenario.nodes} is too few for {scenario.mode}: at least {least}, {why}"
        validator.reject(root["nodes"], message)
    if scenario.crash_point_share and not scenario.crash_points_s:
        validator.reject(root["crash_point_share"], "it has no effect unless you also set `crash_points_s`")
    return scenario


def _is_leaderless(system: str) -> bool:
    try:
        return not assembly.has_primary(system)
    except UsageError:  # an invalid system is reported for its own field
        return False


def _with_defaults(values: Mapping[str, Any], defaults: Mapping[str, Any]) -> dict[str, Any]:
    """Add a system's defaults to `values`. The options of its workload do not apply to another workload."""
    merged = {**defaults, **values}
    is_same_workload = merged.get("workload") == defaults.get("workload")
    options = defaults.get("workload_options", {}) if is_same_workload else {}
    return merged | {"workload_options": options | values.get("workload_options", {})}


def _with_deployment(values: Mapping[str, Any], root: YamlNode, validator: Validator) -> dict[str, Any]:
    """Read the field `compose`, and return `values` with the fields that a deployment implies."""

    def paths(node: YamlNode) -> tuple[str, ...]:
        # A path is relative to the scenario file, or to the working directory if it came from the command line.
        return tuple(str((validator.home(node) / name).absolute()) for name in names(node))

    def names(node: YamlNode) -> tuple[str, ...]:
        return tuple(map(fields.text, node.elements))

    readers: Readers = {
        **dict.fromkeys(("files", "images"), paths),
        **dict.fromkeys(("url", "url_env", "setup", "rejoin", "primary_query"), fields.text),
        "intended_exits": lambda node: tuple(map(_read_pattern, node.elements)),
        **dict.fromkeys(("nodes", "proxies", "others"), names),
        "failover": fields.choice(Failover.AUTOMATIC, Failover.MANUAL),
        "settle_s": fields.number(least=0, most=600),
        "failover_timeout_s": fields.number(least=1, most=1800),
    }
    compose = Compose(**{"files": (), **validator.table(root[COMPOSE], readers)})
    if not compose.files and validator.valid(COMPOSE):
        validator.reject(root[COMPOSE]["files"], "missing; name the Compose file")
    implied = implied_fields(root.keys)
    for name in implied.keys() & root.keys:
        if root[name].value != implied[name]:
            validator.reject(root[name], "the Compose file determines this, so leave it out")
    defaults = {
        "guarantee": Guarantee.NO_LOSS,
        "ready_s": 180.0,
        "recovery_s": max(60.0, compose.failover_timeout_s),
        "operation_timeout_s": 3.0,
    }
    return {**defaults, **values, **implied, COMPOSE: compose, "nodes": len(compose.nodes) or 1}


def _read_pattern(node: YamlNode) -> str:
    pattern = fields.text(node)
    try:
        matches_everything = re.search(pattern, "")
    except re.error as error:
        raise InvalidValue(f"{node} is not a regular expression: {error}") from None
    if matches_everything:
        raise InvalidValue(f"{node} matches an empty line; give a part of the server's message")
    return pattern


def _read_config(system: str, validator: Validator, node: YamlNode) -> Configuration:
    """Read the field `config`. It names configuration files, or holds the sanitized copy that `dump` wrote."""
    try:
        maker = plugins.load(System, system)
        if not issubclass(maker, ServerConfiguration):
            raise InvalidValue(
                f"{system} reads no configuration file; choose a system such as --system postgresql"
            )
        if isinstance(node.value, dict):
            return msgspec.convert(node.plain(), Configuration)
        paths = [validator.home(node) / fields.text(item) for item in node.elements or [node]]
        return maker.read_config(paths)
    except (UsageError, msgspec.ValidationError) as error:
        raise InvalidValue(str(error)) from error


def _read_workload(node: YamlNode, validator: Validator) -> dict[str, Any]:
    if isinstance(node.value, str):
        return {"workload": validator.read(node, fields.text)}
    if not isinstance(node.value, dict):
        validator.reject(node, f"{node} is neither a name nor a mapping")
    values = validator.read_all(node, _WORKLOAD)
    if "name" in values:
        values["workload"] = values.pop("name")
    options = {key: node[key].plain() for key in node.keys if key not in _WORKLOAD}
    return values | {"workload_options": options}


def _read_checker(validator: Validator, node: YamlNode) -> CheckerSpec:
    """Read `linearizable`, `./mine.py:NoGaps` or `{transactions: {consistency: serializable}}`."""
    if isinstance(node.value, str):
        name = fields.text(node)
    elif len(node.keys) == 1:
        (name,) = node.keys
    else:
        raise InvalidValue(f"{node} is not a checker; expected its name, or {{name: {{option: value}}}}")
    spec = CheckerSpec(name=validator.plugin_name(name, node), options=fields.mapping(node[name]))
    validator.plugin(partial(assembly.checker, spec), node, node[name])
    return spec


def _check_expectations(scenario: Scenario, node: YamlNode, validator: Validator) -> None:
    """Check the field `expect`. An expectation may refer to a step by its name or by its fault."""
    expectations = validator.plugin(partial(assembly.expectations, scenario.expect), node, node) or {}
    injections = dict.fromkeys(step.bind or step.fault for step in scenario.faults)
    known = {*injections, *(step.fault for step in scenario.faults)}
    for name, (_, value) in expectations.items():
        if isinstance(value, OfInjection) and value.injection not in known:
            listing = hint(value.injection, injections) or "; the scenario has no faults"
            message = f"no fault of this scenario is called '{value.injection}'{listing}"
            validator.reject_key(node[name], message)


_STEP: Readers = {
    **fields.readers_of(FaultStep, without=("fault", "options", "repeat", "bind", "otherwise")),
    "every_s": fields.number(above=0),
    "repeat": None,
    "as": fields.name,
    "or": fields.text,
}
"""The keys of a step, apart from the fault's name, in the order in which they are written."""

_PRECONDITION = fields.readers_of(Precondition)
_REPEAT = fields.readers_of(Repeat)
"""The keys below `repeat`. Unlike `every_s`, `repeat` is not expanded into separate steps."""
# The kinds of precondition that require the field `of`.
_ABOUT_A_NODE = (
    PreconditionKind.SUCCESSOR,
    PreconditionKind.REPLACED,
    PreconditionKind.RETURNED,
    PreconditionKind.RAN,
    PreconditionKind.CAUGHT_UP,
    PreconditionKind.REBUILDING,
)
_ATTRIBUTES = {"as": "bind", "or": "otherwise"}
"""Maps the YAML keys that are Python keywords to their attributes in FaultStep."""


def read(
    plan: YamlNode, validator: Validator, scenario: Scenario, system: System | None
) -> tuple[FaultStep, ...]:
    """Return the steps of a plan. Each repetition of a step with `every_s` becomes a step of its own."""
    if not isinstance(plan.value, list | None):
        validator.reject(plan, f"{plan} is not a list of faults")
        return ()
    steps = []
    recurring = []
    limit_s = scenario.time_limit_s
    for node in plan.elements:
        if (step := _read_step(node, validator, system)) is None:
            continue
        _check_step(step, node, validator, scenario, has_primary=not isinstance(system, LeaderlessSystem))
        steps.append(step)
        every_s = node["every_s"].value
        if every_s and limit_s / every_s > MOST_REPETITIONS:
            validator.reject(node["every_s"], f"a step can recur at most {MOST_REPETITIONS} times")
        elif every_s:
            # A step occurs at most once for each complete period that fits into the time limit.
            times = (step.at_s + number * every_s for number in range(1, int(limit_s / every_s)))
            recurring.append((step, [at_s for at_s in times if at_s < limit_s]))
    if validator.valid("faults"):
        _check_names(steps, plan.elements, validator)
    return (*steps, *_repetitions(recurring))


def entry(step: FaultStep) -> dict[str, Any]:
    """Return a step in the form that it has in a file."""
    values = msgspec.to_builtins(step)
    values |= {key: list(values[key]) or None for key in ("before", "during")}
    values |= {flag: values[flag] or None for flag in ("optional", "quiet", "punctual")}
    by_key = {key: values.get(_ATTRIBUTES.get(key, key)) for key in _STEP}
    written = {key: value for key, value in by_key.items() if value is not None}
    return {step.fault: values["options"], **written}


def _read_step(node: YamlNode, validator: Validator, system: System | None) -> FaultStep | None:
    """Return one step of `faults`, or None if its fields are invalid. This also builds the step's fault."""
    if not isinstance(node.value, dict):
        validator.reject(node, f"{node} is not a step such as {{kill: {{}}}}")
        return None
    earlier_problems = len(validator.problems)
    values = {_ATTRIBUTES.get(key, key): value for key, value in validator.read_all(node, _STEP).items()}
    values |= {key: tuple(_read_preconditions(node[key], validator)) for key in ("before", "during")}
    name = _fault_name(node, validator)
    validator.require(node, "at_s", "give the time in seconds after the clients start")
    repeated = node["repeat"].value is not None
    if repeated:
        repeat = validator.table(node["repeat"], _REPEAT)
        validator.require(node["repeat"], "times", "give the maximum number of repetitions")
        validator.require(node["repeat"], "within_s", "give the time limit of the repetitions")
        validator.require(node, "for_s", "a fault must be healed before it can be repeated")
    options = validator.read(node[name], fields.mapping)
    if options is None or len(validator.problems) > earlier_problems:
        return None
    values.pop("every_s", None)
    values["repeat"] = Repeat(**repeat) if repeated else None
    step = FaultStep(fault=validator.plugin_name(name, node[name]), options=options, **values)
    fault = validator.plugin(lambda: assembly.fault(step, system), node, node[name])
    if fault and isinstance(system, LeaderlessSystem):  # the fault's default target may be a role
        return replace(step, target=step.target or fault.target())
    return step


def _read_preconditions(preconditions: YamlNode, validator: Validator) -> Iterator[Precondition]:
    if not isinstance(preconditions.value, list | None):
        validator.reject(preconditions, f"{preconditions} is not a list of preconditions")
    for node in preconditions.elements:
        values = validator.table(node, _PRECONDITION)
        validator.require(node, "that", f"allowed: {', '.join(PreconditionKind)}")
        if values.get("that") in _ABOUT_A_NODE:
            validator.require(node, "of", "name the step that targets the node")
        if "that" in values:
            yield Precondition(**values)


def _fault_name(node: YamlNode, validator: Validator) -> str:
    """Return the key that names the fault, or "" if there is none. Any further unknown key is a mistake."""
    known = plugins.installed("acked.faults")
    others = [key for key in node.keys if key not in _STEP]
    faults = [key for key in others if key in known or ".py" in key]
    if not others:
        validator.reject(node, f"names no fault; allowed: {', '.join(known)}")
    for key in others:
        if not faults:
            validator.reject_key(node[key], f"unknown fault{hint(key, (*known, *_STEP))}")
        elif key not in faults:
            validator.reject_key(node[key], f"unknown field{hint(key, _STEP)}")
        elif key != faults[0]:
            message = f"a step has only one fault, and this step already has {faults[0]}"
            validator.reject_key(node[key], message)
    return faults[0] if faults else ""


def _check_step(
    step: FaultStep, node: YamlNode, validator: Validator, scenario: Scenario, *, has_primary: bool
) -> None:
    """Check that a step's fields agree with each other, and with the scenario's time limit and nodes."""
    if validator.valid("time_limit_s") and step.at_s >= scenario.time_limit_s:
        message = f"{step.at_s:g} s is too late; it must be below time_limit_s ({scenario.time_limit_s:g})"
        validator.reject(node["at_s"], message)
    if step.until and step.for_s is None:
        validator.reject(node["until"], "needs for_s, the minimum duration of the fault")
    if step.wait_s and not step.longest_wait_s:
        validator.reject(node["wait_s"], "needs a condition to wait for: when or until")
    if step.otherwise:
        known = plugins.installed("acked.faults")
        if step.otherwise not in (NOTHING, *known):
            validator.reject(node["or"], f"unknown fault{hint(step.otherwise, known)}")
    # `others` is None until Acked has inspected the deployment, so the targets cannot be checked before then.
    if scenario.compose and scenario.compose.others is None:
        return
    allowed = (*ROLES, *scenario.machine_names, "$name of an earlier step")
    for token in step.target_parts:
        known_role = token in allowed or token in numbered_replicas(scenario.nodes)
        if not known_role and not token.startswith("$") and validator.valid("nodes"):
            validator.reject(node["target"], f"'{token}' is neither a role nor a node{hint(token, allowed)}")
        elif known_role and token not in (*ROLES_BY_COUNT, *scenario.machine_names) and not has_primary:
            validator.reject(
                node["target"], f"the system has no primary; use a node, or {', '.join(ROLES_BY_COUNT)}"
            )


def _check_names(steps: Sequence[FaultStep], nodes: Sequence[YamlNode], validator: Validator) -> None:
    """Check that names are unique, and that every `$name` refers to an earlier step."""
    bound: dict[str, tuple[float, int]] = {}  # the time and the index of the step that has each `$name`
    for index, step in enumerate(steps):
        if step.bind and bound.setdefault(f"${step.bind}", (step.at_s, index))[1] != index:
            validator.reject(nodes[index]["as"], f"'{step.bind}' is already the name of an earlier step")
    for index, step in enumerate(steps):
        for name in (name for precondition in (*step.before, *step.during) for name in precondition.names):
            if f"${name}" not in bound:
                message = f"a precondition refers to '{name}', but no step has that name"
                validator.reject(nodes[index], message)
        target = nodes[index]["target"]
        for token in step.target_parts:
            if token.startswith("$") and token not in bound:
                listing = hint(token, bound) or "; no step has a name (as: …)"
                validator.reject(target, f"no step is called '{token}'{listing}")
            elif token in bound and bound[token] >= (step.at_s, index):
                validator.reject(
                    target,
                    f"'{token}' must be an earlier step, but it begins at {bound[token][0]:g} s "
                    f"and this step begins at {step.at_s:g} s",
                )


def _repetitions(recurring: Sequence[tuple[FaultStep, Sequence[float]]]) -> list[FaultStep]:
    """Return the repetitions of recurring steps. The second occurrence of a step named `x` is named `x.2`.

    `recurring` pairs each step with the times of its repetitions. If a repetition refers to a recurring step, the
    reference is changed to the latest occurrence of that step that does not begin after the repetition.
    """
    named = {f"${step.bind}": times for step, times in recurring if step.bind}

    def latest(token: str, at_s: float) -> str:
        repeats = bisect.bisect_right(named.get(token, ()), at_s)
        return f"{token}.{repeats + 1}" if repeats else token

    def retargeted(target: str, at_s: float) -> str:
        return re.sub(r"\$[^\s+]+", lambda name: latest(name[0], at_s), target)

    def renamed(precondition: Precondition, at_s: float) -> Precondition:
        names = {"of": precondition.of, "since": precondition.since, "after": precondition.after}
        changes = {key: latest(f"${name}", at_s)[1:] for key, name in names.items() if name}
        return replace(precondition, **changes)

    def repetition(step: FaultStep, number: int, at_s: float) -> FaultStep:
        before = tuple(renamed(condition, at_s) for condition in step.before)
        during = tuple(renamed(condition, at_s) for condition in step.during)
        bind = step.bind and f"{step.bind}.{number}"
        target = step.target and retargeted(step.target, at_s)
        return replace(step, at_s=at_s, bind=bind, target=target, before=before, during=during)

    later = [
        repetition(step, number, at_s)
        for step, times in recurring
        for number, at_s in enumerate(times, start=2)
    ]
    return sorted(later, key=lambda step: step.at_s)
