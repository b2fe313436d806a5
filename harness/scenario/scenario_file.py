"""Reads and writes scenario files. All mistakes in a file are reported together.

This module checks the names, types and ranges of the fields. Each plug-in checks its own options when it is
built, so parsing a scenario also builds its system and its workload.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from harness import plugins
from harness.api import ConfigurableSystem, MachineKind
from harness.api.configuration import Configuration
from harness.api.contract import Mode, Promise
from harness.api.expectation import OfEpisode
from harness.api.system import System
from harness.api.workload import Workload
from harness.errors import UsageError
from harness.scenario import assembly, defaults, fault_plan, fields, overrides, yaml_document
from harness.scenario.fields import Readers, Validator
from harness.scenario.overrides import Override
from harness.scenario.problems import InvalidValue, hint
from harness.scenario.scenario import MOST_NODES, Asked, Scenario
from harness.scenario.yaml_document import YamlNode

Content = str | Mapping[str, Any]
"""The text of a scenario file, or its fields."""

FIELDS: Readers = {
    "name": fields.name,
    "description": fields.text,
    "system": fields.text,
    "mode": fields.choice(*Mode),
    "nodes": fields.integer(1, MOST_NODES),
    "machines": fields.text,
    "ip": fields.choice(4, 6),
    "disk_mb": fields.integer(32, 8192),
    "config": None,
    "settings": fields.mapping,
    "promise": fields.choice(*Promise),
    "workload": None,
    "time_limit_s": fields.number(above=0),
    "operation_timeout_s": fields.number(above=0, most=3600),
    "keep_clients": fields.flag,
    "ready_s": fields.number(above=0, most=3600),
    "recovery_s": fields.number(above=0, most=3600),
    "log_limit_mb": fields.integer(1, 1 << 20),
    "seed": fields.integer(0, 2**63 - 1),
    "faults": None,
    "final_power_cut": fields.flag,
    "does_not_apply": fields.text,
    "drawn": fields.flag,
    "checkers": None,
    "expect": fields.mapping,
}
"""The top-level fields and their readers. A field without a reader has a function of its own."""

_WORKLOAD: Readers = {
    "name": fields.text,
    "clients": fields.integer(1, 10_000),
    "rate": fields.number(least=0),
    "quiet_s": fields.number(least=0),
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
    """Read a scenario file and apply overrides. Paths of plug-ins are relative to the file."""
    return parse(yaml_document.read_text(path), str(path), changes, base=path.parent)


def change(scenario: Scenario, changes: Sequence[Override], *, mode: bool = True) -> Scenario:
    """Return a scenario with changes, validated as a file is. Raises ScenarioError. See `plain` for `mode`."""
    return parse(plain(scenario, mode=mode), "", changes)


def parse(
    content: Content, source: str, changes: Sequence[Override] = (), *, base: Path | None = None
) -> Scenario:
    """Parse a scenario. Raises ScenarioError, whose messages call the content `source`."""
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
    system = workload = None
    # A plug-in sees only valid input, so that one mistake does not cause a second message.
    if validator.valid("machines"):
        validator.plugin(partial(plugins.load, MachineKind, scenario.machines), root["machines"], root)
    if validator.valid("system", "mode", "nodes", "config", "settings", "seed"):
        system = validator.plugin(partial(assembly.system, scenario), root["system"], root["settings"], root)
    if system is not None and scenario.config is not None:
        mode = system.contract().mode
        if "mode" in root.keys and mode is not scenario.mode:
            validator.reject(
                root["mode"], f"the configuration means {mode}, not {scenario.mode}: leave it out"
            )
        scenario = replace(scenario, mode=mode)
    if validator.valid("workload"):
        node = root["workload"]
        workload = validator.plugin(partial(assembly.workload, scenario, system), node, node, also=_WORKLOAD)
    scenario = replace(scenario, faults=fault_plan.read(root["faults"], validator, scenario, system))
    if validator.valid("faults"):
        _check_expectations(scenario, root["expect"], validator)
    validator.finish()
    assert system is not None and workload is not None, "only a mistake keeps them from being built"
    return scenario, system, workload


def dump(scenario: Scenario) -> str:
    """Return the scenario as the text of a file that `parse` reads back as an equal scenario."""
    return yaml_document.quote(plain(scenario))


def plain(scenario: Scenario, *, mode: bool = True) -> dict[str, Any]:
    """Return the fields of a scenario as a file has them.

    Without the `mode`, or before a server has been asked, the scenario's configuration chooses it again.
    """
    workload = {"name": scenario.workload, "clients": scenario.clients, "rate": scenario.rate}
    if scenario.quiet_s:
        workload["quiet_s"] = scenario.quiet_s
    values: dict[str, Any] = {
        **msgspec.to_builtins(scenario),
        "workload": {**workload, **scenario.workload_options},
        "faults": [fault_plan.entry(step) for step in scenario.faults],
        "checkers": [{one.name: one.options} if one.options else one.name for one in scenario.checkers],
    }
    if scenario.config and not (mode and scenario.config.answers):
        values["mode"] = None
    kept = [name for name in FIELDS if values[name] is not False and values[name] not in (None, "", {}, [])]
    return {name: values[name] for name in kept}


def _read_fields(root: YamlNode, validator: Validator) -> Scenario:
    """Read everything except the faults. An invalid field gets its default, so that validation can continue."""
    values = validator.table(root, FIELDS, homes=dict.fromkeys(_WORKLOAD, "workload"))
    if "workload" in root.keys:
        values |= _read_workload(root["workload"], validator)
    if "system" in values:
        values["system"] = validator.plugin_name(values["system"], root["system"])
    checkers = (validator.read(node, partial(_read_checker, validator)) for node in root["checkers"].elements)
    values["checkers"] = tuple(filter(None, checkers))
    validator.require(root, "name", "say in a few words what the scenario shows")
    if "config" not in root.keys:
        validator.require(root, "mode", f"allowed: {', '.join(Mode)}")
    elif validator.valid("system"):
        read = partial(_read_config, values.get("system", defaults.SYSTEM), validator)
        values["config"] = validator.read(root["config"], read)
    scenario = Scenario(**{"name": "unnamed", "mode": Mode.ASYNC, **values})
    least, why = LEAST_NODES.get(scenario.mode, (1, ""))
    alone = scenario.mode is Mode.QUORUM and scenario.nodes == 1  # one member is its own majority
    if scenario.nodes < least and not alone and not assembly.is_endpoints(scenario.machines):
        validator.reject(
            root["nodes"], f"{scenario.nodes} is too few for {scenario.mode}: at least {least}, {why}"
        )
    return scenario


def _read_config(system: str, validator: Validator, node: YamlNode) -> Configuration:
    """Read the files that a scenario names, or the mapping in which `dump` has kept their harmless part."""
    try:
        maker = plugins.load(System, system)
        if not issubclass(maker, ConfigurableSystem):
            raise InvalidValue(f"{system} reads no configuration file; name a system that does")
        if isinstance(node.value, dict):
            return msgspec.convert(node.plain(), Configuration)
        return maker.read_config(
            [validator.home(node) / fields.text(each) for each in node.elements or [node]]
        )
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
    return values | {
        "workload_options": {key: node[key].plain() for key in node.keys if key not in _WORKLOAD}
    }


def _read_checker(validator: Validator, node: YamlNode) -> Asked:
    """Read `linearizable`, `./mine.py:NoGaps` or `{transactions: {consistency: serializable}}`."""
    if isinstance(node.value, str):
        name = fields.text(node)
    elif len(node.keys) == 1:
        (name,) = node.keys
    else:
        raise InvalidValue(f"{node} is not a checker; expected its name, or {{name: {{option: value}}}}")
    asked = Asked(name=validator.plugin_name(name, node), options=fields.mapping(node[name]))
    validator.plugin(partial(assembly.checker, asked), node, node[name])
    return asked


def _check_expectations(scenario: Scenario, node: YamlNode, validator: Validator) -> None:
    expectations = validator.plugin(partial(assembly.expectations, scenario.expect), node, node) or {}
    episodes = dict.fromkeys(step.bind or step.fault for step in scenario.faults)
    known = {*episodes, *(step.fault for step in scenario.faults)}
    for name, (_, value) in expectations.items():
        if isinstance(value, OfEpisode) and value.episode not in known:
            listing = hint(value.episode, episodes) or "; the scenario has no faults"
            validator.reject_key(
                node[name], f"no fault of this scenario is called '{value.episode}'{listing}"
            )
