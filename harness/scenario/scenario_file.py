"""Reads and writes scenario files. All errors in a file are reported together.

Every command gets its scenarios from `parse` or `build`. They alone decide that overrides take precedence over the
given fields, and those over the system's defaults. The matrix and the fuzzer then supply what they vary.

This module checks the fields against the types and ranges that `Scenario` declares. Each plugin checks
its own options when it is built, so parsing a scenario also builds its system and its workload.
`harness.scenario.step_file` handles the fields `steps` and `faults`.

A `YamlNode` is a value with its position in the file. A `Validator` records errors at those positions, and raises
them all in `finish`. `validator.plugin(build, named, *options)` calls `build`, and returns None if the plugin is
rejected. The nodes only locate the error: an invalid option is reported at its key in the first of `options` that
has it, and any other error at `named`.

Two fields let users test their own setup. `config` names a server's configuration files, from which the mode is
derived. Such a scenario forbids every loss, unless it also states a `mode` (see `analysis.stated_mode`).
`compose` describes a *deployment* of containers, and implies the system and the backend.

`dump` writes a copy of the configuration's settings next to the names of its files. Parsing reads the files again,
and uses a copy only if the caller passes it as a `Configuration`, which no text can contain. A command thus reads
the files once for all its runs, and only a recorded run is repeated with old settings (see `saved_config`).
"""

import os
import re
from collections.abc import Collection, Mapping, Sequence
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
from harness.api.options import TypedOptions
from harness.api.steps import rounds_in
from harness.api.system import System
from harness.api.workload import Workload
from harness.errors import UsageError
from harness.scenario import (
    assembly,
    fields,
    mode_selection,
    overrides,
    plugin_checks,
    plugin_facts,
    secret_references,
    secret_variables,
    step_file,
    system_file,
    yaml_document,
)
from harness.scenario.fields import Readers, Validator
from harness.scenario.overrides import Override
from harness.scenario.scenario import (
    DEFAULT_SYSTEM,
    DEFAULT_WORKLOAD,
    NO_LOSS,
    WORKLOAD_FIELDS,
    CheckerSpec,
    Scenario,
)
from harness.scenario.yaml_document import InvalidValue, YamlNode, hint
from harness.text import first_few

Content = str | Mapping[str, Any] | YamlNode
"""The text of a scenario file, its fields, or its `document`."""

_TOP_LEVEL: Readers = {
    **fields.readers_of(
        Scenario, without=(*WORKLOAD_FIELDS, "workload_options", "stated_mode", "mode_settings")
    ),
    "workload": None,  # a name or a mapping
}
_WORKLOAD: Readers = {
    "name": fields.text,
    **{name: reader for name, reader in fields.readers_of(Scenario).items() if name in WORKLOAD_FIELDS},
}
_SYSTEM_DEFAULTS: Readers = {
    name: _TOP_LEVEL[name] for name in ("nodes", "ready_s", "recovery_s", "operation_timeout_s", "workload")
}

LEAST_NODES: Mapping[Mode, tuple[int, str]] = {
    Mode.ASYNC: (1, "a primary"),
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
    root = overrides.applied(document(content, source), changes)
    validator = Validator(root, "a scenario", base or Path())
    secret_references.require([root[name].plain() for name in root.keys if name != "description"])
    scenario = _read_fields(root, validator)
    system = None
    workload = None
    # Build a plugin only if its fields are valid, so that no mistake is reported twice.
    if validator.valid("backend"):
        validator.plugin(partial(plugins.load, Backend, scenario.backend), root["backend"], root)
    if validator.valid("backend", "auto_da_alloc"):
        validator.plugin(partial(plugin_checks.require_disk_model, scenario), root["auto_da_alloc"], root)
    if validator.valid("system", "mode", "nodes", "config", COMPOSE, "settings", "seed"):
        settings = TypedOptions.of(scenario.settings)
        build_system = partial(assembly.system, replace(scenario, settings=settings))
        system = validator.plugin(build_system, root["system"], root["settings"], root)
        scenario = replace(scenario, settings=settings.plain())
    if system is not None and scenario.config is not None:
        stated_mode = scenario.mode if "mode" in root.keys else None
        scenario = replace(scenario, mode=system.contract().mode, stated_mode=stated_mode)
    if scenario.select_mode and scenario.stated_mode is None:  # there are no settings to change
        scenario = replace(scenario, select_mode=False)
    if system is not None and scenario.select_mode:
        select = partial(mode_selection.select, scenario, system)
        scenario, system = validator.plugin(select, root["mode"], root) or (scenario, None)
    if system is not None:
        scenario = replace(scenario, accept_omitted=_read_accepted(root, validator, scenario.config, system))
    if validator.valid("workload"):
        node = root["workload"]
        options = TypedOptions.of(scenario.workload_options)
        build_workload = partial(assembly.workload, replace(scenario, workload_options=options), system)
        workload = validator.plugin(build_workload, node, node, also=_WORKLOAD)
        scenario = replace(scenario, workload_options=options.plain())
    if scenario.forbids_losses_of_config and workload is not None and _counts_losses(workload):
        scenario = replace(scenario, expect={**NO_LOSS, **scenario.expect})
    scenario = step_file.read(root, validator, scenario, system)
    if validator.valid("steps", "faults"):
        _check_expectations(scenario, root["expect"], validator)
        if scenario.combinations_s and scenario.injections and not rounds_in(scenario.steps):
            validator.reject(root["combinations_s"], "it has no effect, because no step is a `round`")
    validator.finish()
    assert system is not None and workload is not None, "a failed build always records an error"
    return secret_variables.export(scenario), system, workload


def _counts_losses(workload: Workload) -> bool:
    """Return False for a workload that leaves the search for lost writes to checkers of its own."""
    return workload.checkers is None or "durability" in workload.checkers


def saved_config(root: YamlNode) -> Configuration | None:
    """Return the copy of a configuration that `dump` or `plain` has put into a scenario, if there is one."""
    node = root["config"]
    if isinstance(node.value, Configuration):
        return node.value
    if "taken" not in node.keys:
        return None
    try:
        return msgspec.convert(node.plain(), Configuration)
    except msgspec.ValidationError:  # `build` reports this with its position
        return None


def describe_changes(saved: Configuration, system: str, base: Path) -> str:
    """Return a clause that says how the files differ from their saved copy, or "" if the settings are the same.

    `base` is the directory of the scenario that contains the copy.
    """
    try:
        current = _config_reader(system).read_config(_named_files(saved, base))
    except (UsageError, InvalidValue) as error:
        return str(error)
    old = _settings_of(secret_references.resolve(saved))
    new = _settings_of(current)
    changed = [name for name in old | new if old.get(name) != new.get(name)]
    return f"{saved.label} has changed ({first_few(changed, 3)})" if changed else ""


def dump(scenario: Scenario, *, with_copy: bool = True) -> str:
    """Return the scenario as the text of a file that `parse` reads back as an equal scenario.

    Without `with_copy`, a configuration is written as the names of its files.
    """
    values = plain(scenario)
    if scenario.config and with_copy:
        values["config"] = msgspec.to_builtins(scenario.config)
    elif scenario.config:
        values["config"] = [str(path) for path in _named_files(scenario.config, Path())]
    values["workload"] = _compact(values["workload"])
    # The steps come last, because they are the longest part.
    for name in ("settings", "steps", "faults"):
        if name in values:
            values[name] = _compact(values.pop(name))
    return yaml_document.quote(values)


def document(content: Content, source: str) -> YamlNode:
    """Return the content as a YAML document, from which several scenarios can be built. Raises ScenarioError."""
    if isinstance(content, YamlNode):
        return content
    if isinstance(content, str):
        return yaml_document.read(content, source)
    return yaml_document.of_value(content, source)


def _compact(value: Any) -> Any:
    """Mark each mapping to be written on one line, unless it contains a list of mappings."""
    if isinstance(value, list):
        return [_compact(element) for element in value]
    if not isinstance(value, dict):
        return value
    lists = (nested for nested in value.values() if isinstance(nested, list))
    if any(isinstance(element, dict) for nested in lists for element in nested):
        return {key: _compact(nested) for key, nested in value.items()}
    return yaml_document.OneLine(value)


def plain(scenario: Scenario, *, mode: bool = True) -> dict[str, Any]:
    """Return the fields of a scenario as they are written in a file, except that `config` keeps its type.

    What parsing derives from a server configuration (`config`) is left out, so the field `mode` is then the stated
    one. If the argument `mode` is false, that is left out too.
    """
    workload = {"name": scenario.workload, "clients": scenario.clients, "rate": scenario.rate}
    if scenario.quiet_s:
        workload["quiet_s"] = scenario.quiet_s
    values: dict[str, Any] = {
        **msgspec.to_builtins(scenario),
        "config": scenario.config,
        "workload": {**workload, **scenario.workload_options},
        "steps": [step_file.entry(step) for step in scenario.steps],
        "accept_omitted": list(scenario.accept_omitted),
        "faults": [step_file.timed_entry(fault) for fault in scenario.faults],
        "crash_points_s": scenario.crash_points_s or None,
        "crash_point_share": scenario.crash_point_share or None,
        "combinations_s": scenario.combinations_s or None,
        "checkers": [{spec.name: spec.options} if spec.options else spec.name for spec in scenario.checkers],
    }
    if scenario.config:
        values["mode"] = values["stated_mode"] if mode else None
    if scenario.forbids_losses_of_config:
        values["expect"] = dict(item for item in values["expect"].items() if item not in NO_LOSS.items())
    # `auto_da_alloc: false` differs from leaving the field out.
    chosen = () if scenario.auto_da_alloc is None else ("auto_da_alloc",)
    return {name: values[name] for name in _TOP_LEVEL if name in chosen or _is_set(values[name])}


def _is_set(value: object) -> bool:
    """Return whether a file must contain a value. The number 0 counts as set, although it equals False."""
    return value is not False and value not in (None, "", {}, [])


def attribute_of(name: str) -> str:
    """Return the attribute of `Scenario` that holds a field of a scenario file."""
    return "level" if name == "thresholds" else name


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
    declared = system_file.declared_defaults(system)
    implied = {} if plugin_facts.has_primary(system) else {"workload": "set", "workload_options": {}}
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
    """Read everything except the steps. An invalid field gets its default, so that validation can continue."""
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
    attributes = {attribute_of(name): value for name, value in values.items()}
    scenario = Scenario(**{"name": "unnamed", "mode": Mode.ASYNC, **attributes})
    least, why = LEAST_NODES[scenario.mode]
    alone = scenario.mode is Mode.QUORUM and scenario.nodes == 1  # a single node is a valid quorum
    # The minimum does not apply if the user supplies the servers, as with the backends `external` and `compose`.
    too_few = scenario.nodes < least and not alone and not plugin_facts.is_endpoints(scenario.backend)
    if too_few and not _is_leaderless(scenario.system):
        message = f"{scenario.nodes} is too few for {scenario.mode}: at least {least}, {why}"
        validator.reject(root["nodes"], message)
    if scenario.crash_point_share and not scenario.crash_points_s:
        validator.reject(root["crash_point_share"], "it has no effect unless you also set `crash_points_s`")
    return scenario


def _is_leaderless(system: str) -> bool:
    try:
        return not plugin_facts.has_primary(system)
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
    """Read the files that the field `config` names, also if it holds the sanitized copy that `dump` wrote."""
    try:
        reader = _config_reader(system)
        if isinstance(node.value, Configuration):
            return node.value
        if isinstance(node.value, dict):
            saved = msgspec.convert(node.plain(), Configuration)
            # The mode is derived from these answers. They apply until a server has been asked again.
            config = reader.read_config(_named_files(saved, validator.home(node)))
            config = replace(config, answers=saved.answers)
        else:
            names = map(fields.text, node.elements or [node])
            config = reader.read_config([validator.home(node) / name for name in names])
    except (UsageError, msgspec.ValidationError) as error:
        raise InvalidValue(str(error)) from error
    if not config.names:
        raise InvalidValue(
            f"{config.label}: no line sets an option of the {system} server, so Acked would test only the "
            "defaults. Pass the file that has your settings, and copy the files that it includes"
        )
    return replace(config, files=tuple(str(Path(file).absolute()) for file in config.files))


def _read_accepted(
    root: YamlNode, validator: Validator, config: Configuration | None, system: System
) -> tuple[str, ...]:
    """Read the field `accept_omitted`, and reject each name that the configuration does not contain."""
    field = root["accept_omitted"]
    if not field.elements:
        return ()
    if COMPOSE in root.keys:  # only a run can tell what a deployment lacks, and it warns of any other name
        return tuple(filter(None, (validator.read(node, fields.text) for node in field.elements)))
    if config is None or not isinstance(system, ServerConfiguration):
        validator.reject(field, "it has no effect unless you also set `config` or `compose`")
        return ()
    omitted = list(dict.fromkeys(setting.name for setting in system.deployment().omitted))

    def read(node: YamlNode) -> str:
        name = fields.text(node)
        # Whether an option is omitted can depend on the server's version, which may not be known yet.
        if name not in (*omitted, *config.names):
            allowed = hint(name, omitted) or "; remove it"
            raise InvalidValue(f"Acked omits no setting '{name}' of {config.label}{allowed}")
        return name

    return tuple(filter(None, (validator.read(node, read) for node in field.elements)))


def _config_reader(system: str) -> type[ServerConfiguration]:
    adapter = plugins.load(System, system)
    if not issubclass(adapter, ServerConfiguration):
        raise InvalidValue(
            f"{system} reads no configuration file; choose a system such as --system postgresql"
        )
    return adapter


def _named_files(config: Configuration, base: Path) -> list[Path]:
    """Return the files of a copy that the user had named. Raises InvalidValue."""
    automatic = {Path(file).name for file in config.beside}
    paths = [_locate(file, base) for file in config.files if Path(file).name not in automatic]
    if not paths:
        raise InvalidValue("`files` is empty; name the configuration file")
    return paths


def _locate(file: str, base: Path) -> Path:
    """Find a file of a copy, whose path may start at the scenario's directory or at the working directory."""
    beside_scenario = base / file
    if not os.path.exists(file):  # noqa: PTH110 - pathlib raises errors for some strings
        return beside_scenario
    if os.path.exists(beside_scenario) and not beside_scenario.samefile(file):  # noqa: PTH110
        raise InvalidValue(f"{file} may mean {beside_scenario} or ./{file}; give its absolute path")
    return Path(file)


def _settings_of(config: Configuration) -> dict[str, list[object]]:
    """Return what a copy says about each option, without the positions of the lines."""
    settings: dict[str, list[object]] = {name: [name in config.followed] for name in config.left_out}
    for line in (*config.taken, *config.watched):
        settings.setdefault(line.name, []).append((line.value, line.loose))
    return settings


def _read_workload(node: YamlNode, validator: Validator) -> dict[str, Any]:
    def read_name(named: YamlNode) -> str:
        name = fields.text(named)
        return validator.plugin_name(name, named) if plugins.is_yaml(name) else name

    if isinstance(node.value, str):
        return {"workload": validator.read(node, read_name)}
    if not isinstance(node.value, dict):
        validator.reject(node, f"{node} is neither a name nor a mapping")
    values = validator.read_all(node, {**_WORKLOAD, "name": read_name})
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
    options = TypedOptions.of(fields.mapping(node[name]))
    spec = CheckerSpec(name=validator.plugin_name(name, node), options=options)
    validator.plugin(partial(assembly.checker, spec), node, node[name])
    return replace(spec, options=options.plain())


def _check_expectations(scenario: Scenario, node: YamlNode, validator: Validator) -> None:
    """Check the field `expect`. An expectation may refer to a step by its name or by its fault."""
    expectations = validator.plugin(partial(assembly.expectations, scenario.expect), node, node) or {}
    injections = dict.fromkeys(step.name or step.fault for step in scenario.injections)
    known = {*injections, *(step.fault for step in scenario.injections)}
    for name, (_, value) in expectations.items():
        if isinstance(value, OfInjection) and value.injection not in known:
            listing = hint(value.injection, injections) or "; the scenario has no faults"
            message = f"no fault of this scenario is called '{value.injection}'{listing}"
            validator.reject_key(node[name], message)
