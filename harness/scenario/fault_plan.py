"""The fault plan of a scenario file: a list of steps, each one fault with its target and times.

- {partition: {shape: primary-isolated}, target: primary, at_s: 1.5, for_s: 2, as: cut}
- {pause: {}, target: $cut, at_s: 2}
"""

import bisect
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from harness import plugins
from harness.api import System
from harness.scenario import assembly, fields
from harness.scenario.fields import Readers, Validator
from harness.scenario.problems import hint
from harness.scenario.scenario import (
    NOTHING,
    ROLES,
    Claim,
    Condition,
    FaultStep,
    Premise,
    Scenario,
    numbered_replicas,
)
from harness.scenario.yaml_document import YamlNode

_FIELDS: Readers = {
    "target": fields.text,
    "at_s": fields.number(least=0),
    "for_s": fields.number(above=0),
    "when": fields.choice(*Condition),
    "until": fields.choice(*Condition),
    "before": None,
    "during": None,
    "wait_s": fields.number(above=0, most=3600),
    "optional": fields.flag,
    "quiet": fields.flag,
    "every_s": fields.number(above=0),
    "as": fields.name,
    "or": fields.text,
}
_PREMISE: Readers = {
    "that": fields.choice(*Claim),
    "of": fields.text,
    "since": fields.text,
    "after": fields.text,
    "count": fields.integer(0, 10**9),
    "seconds": fields.number(least=0),
}
_ABOUT_A_NODE = (Claim.SUCCESSOR, Claim.RETURNED, Claim.RAN, Claim.CAUGHT_UP, Claim.REBUILDING)
_ATTRIBUTES = {"as": "bind", "or": "otherwise"}
"""The attributes of FaultStep for keys that are Python keywords."""

_MOST_ROUNDS = 10_000


def read(
    plan: YamlNode, validator: Validator, scenario: Scenario, system: System | None
) -> tuple[FaultStep, ...]:
    """Return the steps of a plan. Each repetition of a step with `every_s` becomes a step of its own."""
    if not isinstance(plan.value, list | None):
        validator.reject(plan, f"{plan} is not a list of faults")
        return ()
    steps, recurring = [], []
    limit_s = scenario.time_limit_s
    for node in plan.elements:
        if (step := _read_step(node, validator, system)) is None:
            continue
        _check_step(step, node, validator, scenario)
        steps.append(step)
        if (every_s := node["every_s"].value) and limit_s / every_s > _MOST_ROUNDS:
            validator.reject(node["every_s"], f"a step can recur at most {_MOST_ROUNDS} times")
        elif every_s:
            times = (step.at_s + number * every_s for number in range(1, int(limit_s / every_s)))
            recurring.append((step, [at_s for at_s in times if at_s < limit_s]))
    if validator.valid("faults"):
        _check_names(steps, plan.elements, validator)
    return (*steps, *_repetitions(recurring))


def entry(step: FaultStep) -> dict[str, Any]:
    """Return a step in the form that it has in a file."""
    values = msgspec.to_builtins(step)
    values |= {key: list(values[key]) or None for key in ("before", "during")}
    values |= {flag: values[flag] or None for flag in ("optional", "quiet")}
    written = {key: value for key in _FIELDS if (value := values.get(_ATTRIBUTES.get(key, key))) is not None}
    return {step.fault: values["options"], **written}


def _read_step(node: YamlNode, validator: Validator, system: System | None) -> FaultStep | None:
    if not isinstance(node.value, dict):
        validator.reject(node, f"{node} is not a step such as {{kill: {{}}}}")
        return None
    before = len(validator.problems)
    values = {_ATTRIBUTES.get(key, key): value for key, value in validator.read_all(node, _FIELDS).items()}
    values |= {key: tuple(_read_premises(node[key], validator)) for key in ("before", "during")}
    name = _fault_name(node, validator)
    validator.require(node, "at_s", "give the time in seconds after the clients start")
    options = validator.read(node[name], fields.mapping)
    if options is None or len(validator.problems) > before:
        return None
    values.pop("every_s", None)
    step = FaultStep(fault=validator.plugin_name(name, node[name]), options=options, **values)
    validator.plugin(lambda: assembly.fault(step, system), node, node[name])
    return step


def _read_premises(premises: YamlNode, validator: Validator) -> Iterator[Premise]:
    if not isinstance(premises.value, list | None):
        validator.reject(premises, f"{premises} is not a list of premises")
    for node in premises.elements:
        values = validator.table(node, _PREMISE)
        validator.require(node, "that", f"allowed: {', '.join(Claim)}")
        if values.get("that") in _ABOUT_A_NODE:
            validator.require(node, "of", "name the step that struck that node")
        if "that" in values:
            yield Premise(**values)


def _fault_name(node: YamlNode, validator: Validator) -> str:
    """Return the key that names the fault, or "" if there is none. Any further unknown key is a mistake."""
    known = plugins.installed("acked.faults")
    others = [key for key in node.keys if key not in _FIELDS]
    faults = [key for key in others if key in known or ".py" in key]
    if not others:
        validator.reject(node, f"names no fault; allowed: {', '.join(known)}")
    for key in others:
        if not faults:
            validator.reject_key(node[key], f"unknown fault{hint(key, (*known, *_FIELDS))}")
        elif key not in faults:
            validator.reject_key(node[key], f"unknown field{hint(key, _FIELDS)}")
        elif key != faults[0]:
            validator.reject_key(
                node[key], f"a step has only one fault, and this step already has {faults[0]}"
            )
    return faults[0] if faults else ""


def _check_step(step: FaultStep, node: YamlNode, validator: Validator, scenario: Scenario) -> None:
    if validator.valid("time_limit_s") and step.at_s >= scenario.time_limit_s:
        message = f"{step.at_s:g} s is not before the clients stop (time_limit_s: {scenario.time_limit_s:g})"
        validator.reject(node["at_s"], message)
    if step.until and step.for_s is None:
        validator.reject(node["until"], "needs for_s, the least time for which the fault lasts")
    if step.wait_s and not step.longest_wait_s:
        validator.reject(node["wait_s"], "needs a condition to wait for: when or until")
    if step.otherwise and step.otherwise not in (NOTHING, *(known := plugins.installed("acked.faults"))):
        validator.reject(node["or"], f"unknown fault{hint(step.otherwise, known)}")
    allowed = (*ROLES, *assembly.node_names(scenario.nodes), "$name of an earlier step")
    for token in _tokens(step.target):
        known_role = token in allowed or token in numbered_replicas(scenario.nodes)
        if not known_role and not token.startswith("$") and validator.valid("nodes"):
            validator.reject(node["target"], f"'{token}' is neither a role nor a node{hint(token, allowed)}")


def _check_names(steps: Sequence[FaultStep], nodes: Sequence[YamlNode], validator: Validator) -> None:
    """Check that names are unique, and that every `$name` refers to an earlier step."""
    bound: dict[str, tuple[float, int]] = {}
    for index, step in enumerate(steps):
        if step.bind and bound.setdefault(f"${step.bind}", (step.at_s, index))[1] != index:
            validator.reject(nodes[index]["as"], f"'{step.bind}' is already the name of an earlier step")
    for index, step in enumerate(steps):
        for name in (name for premise in (*step.before, *step.during) for name in premise.names):
            if f"${name}" not in bound:
                validator.reject(nodes[index], f"a premise refers to '{name}', but no step has that name")
        target = nodes[index]["target"]
        for token in _tokens(step.target):
            if token.startswith("$") and token not in bound:
                listing = hint(token, bound) or "; no step has a name (as: …)"
                validator.reject(target, f"no step is called '{token}'{listing}")
            elif token in bound and bound[token] >= (step.at_s, index):
                validator.reject(
                    target, f"'{token}' is bound at {bound[token][0]:g} s, not before {step.at_s:g} s"
                )


def _repetitions(recurring: Sequence[tuple[FaultStep, Sequence[float]]]) -> list[FaultStep]:
    """Return the later rounds of recurring steps, given their times. In round 2 the name `cut` is `cut.2`."""
    named = {f"${step.bind}": times for step, times in recurring if step.bind}

    def latest(token: str, at_s: float) -> str:
        repeats = bisect.bisect_right(named.get(token, ()), at_s)
        return f"{token}.{repeats + 1}" if repeats else token

    def renamed(premise: Premise, at_s: float) -> Premise:
        names = {"of": premise.of, "since": premise.since, "after": premise.after}
        return replace(premise, **{key: latest(f"${name}", at_s)[1:] for key, name in names.items() if name})

    later = [
        replace(
            step,
            at_s=at_s,
            bind=step.bind and f"{step.bind}.{number}",
            target=step.target and "+".join(latest(token, at_s) for token in _tokens(step.target)),
            before=tuple(renamed(each, at_s) for each in step.before),
            during=tuple(renamed(each, at_s) for each in step.during),
        )
        for step, times in recurring
        for number, at_s in enumerate(times, start=2)
    ]
    return sorted(later, key=lambda step: step.at_s)


def _tokens(target: str | None) -> list[str]:
    return [token.strip() for token in target.split("+")] if target else []
