"""Reads and writes the field `steps` of a scenario file, and its short form, the field `faults`.

One key of a step says what the step does. It is one of the `KINDS`, or the name of a fault:

- {partition: {shape: isolated}, target: replica, as: lagging}
- {wait: {acknowledged: 20, since: lagging}, within_s: 10}
- {heal: lagging}

Likewise, one key of a condition is its kind. The value of that key is a number of writes, or names injections.
"""

import bisect
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from harness import plugins
from harness.api.background import Counted
from harness.api.conditions import AFTER_HEAL, ALL, COUNTED_WORK, EVENTS, TOTALS, Condition, ConditionKind
from harness.api.leaderless import LeaderlessSystem
from harness.api.options import TypedOptions
from harness.api.steps import (
    ANONYMOUS,
    MOST_REPETITIONS,
    MOST_STEPS,
    NOTHING,
    Background,
    Block,
    Check,
    Heal,
    Inject,
    Parallel,
    Repeat,
    Round,
    Sleep,
    Step,
    Steps,
    Unmet,
    Wait,
    executed_steps,
    least_s,
)
from harness.api.system import System
from harness.limits import LONGEST_RUN_S
from harness.scenario import assembly, fields, yaml_document
from harness.scenario.fields import Readers, Validator
from harness.scenario.roles import ROLES, roles_of
from harness.scenario.scenario import Scenario
from harness.scenario.timed_faults import TimedFault
from harness.scenario.yaml_document import InvalidValue, YamlNode, hint

KINDS: Mapping[str, Readers] = {
    "heal": {},
    "sleep": {},
    "wait": {"within_s": fields.number(above=0), "else": fields.choice(*Unmet)},
    "check": {"any_round": fields.flag},
    "repeat": {"steps": None},
    "round": {"steps": None},
    "block": {},
    "parallel": {},
    "background": {},
}
"""The kinds of step that inject no fault, each with the further keys that it may have."""

COUNTING = (ConditionKind.ACKNOWLEDGED, ConditionKind.TRIED, *COUNTED_WORK, *TOTALS)
"""The conditions whose value in a file is their `count`. The value of the others is their `of`."""

_NEVER = 10**9
"""The `count` of `ran` if a file gives none, so that only its `seconds` can meet it."""

_MOST_RECURRING = 100_000
"""The limit on the repetitions of all faults with `every_s`, each of which becomes a fault of its own."""

_PERIOD = ("since", "after")
CONDITION_KEYS: Mapping[ConditionKind, tuple[str, ...]] = {
    ConditionKind.TRIGGERED: (),
    ConditionKind.BACKING_UP: (),
    ConditionKind.ACKNOWLEDGED: ("of", *_PERIOD),
    ConditionKind.TRIED: ("of", *_PERIOD, "seconds"),
    ConditionKind.STORED_ALONE: (*_PERIOD, "seconds"),
    ConditionKind.SUCCESSOR: (*_PERIOD, "count"),
    ConditionKind.REPLACED: _PERIOD,
    ConditionKind.REPLACED_IF_SAFE: _PERIOD,
    ConditionKind.RETURNED: (*_PERIOD, "count"),
    ConditionKind.RAN: (*_PERIOD, "count", "seconds"),
    ConditionKind.CAUGHT_UP: _PERIOD,
    ConditionKind.RESTORED: (*_PERIOD, "seconds"),
    ConditionKind.REBUILDING: (*_PERIOD, "seconds"),
    ConditionKind.CHECKPOINTED: ("of", *_PERIOD),
    ConditionKind.SNAPSHOT_RECEIVED: ("of", *_PERIOD),
    ConditionKind.LOG_TRUNCATED: ("of", *_PERIOD),
    ConditionKind.OUT_OF_ROOM: (*_PERIOD, "count"),
    ConditionKind.STORED_AGAIN: (*_PERIOD, "count", "seconds"),
    **dict.fromkeys(TOTALS, _PERIOD),
    ConditionKind.TOOK_EFFECT: ("count",),
    ConditionKind.NEEDED_ROOM: ("count",),
    ConditionKind.INTERRUPTED: (),
    ConditionKind.JUST_VOTED: _PERIOD,
    ConditionKind.LONGER_LOG: ("seconds",),
    ConditionKind.KEPT_WAITING: ("count", "seconds"),
}
"""The further keys of each condition that is written as a mapping. The other conditions are a single word."""

_EQUIVALENT_STEPS = {
    "optional": "[{kill: {}, optional: true}]",
    "quiet": "[{kill: {}, quiet: true}]",
    "repeat": "[{repeat: {times: 3}, steps: [{kill: {}, as: old}, {heal: old}]}]",
    "at_s": "[{sleep: 1}, {kill: {}}]",
    "for_s": "[{kill: {}, as: old}, {sleep: 1}, {heal: old}]",
    "every_s": "[{repeat: {times: 3}, steps: [{kill: {}, as: old}, {heal: old}, {sleep: 1}]}]",
}
"""For each key that is not allowed next to every fault, the steps that have its effect."""

_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,79}")


def _read_name(node: YamlNode) -> str:
    name = fields.text(node)
    if not _NAME.fullmatch(name) or name == ALL:
        raise InvalidValue(
            f"{node} cannot name an injection; allowed: letters, digits, '.', '_' and '-', but not '{ALL}'"
        )
    return name


_INJECT: Readers = {
    "target": fields.text,
    "as": _read_name,
    "or": fields.text,
    "optional": fields.flag,
    "quiet": fields.flag,
}
_TIMED: Readers = {
    **fields.readers_of(TimedFault, without=("fault", "name", "otherwise", "options")),
    "every_s": fields.number(above=0),
    "as": fields.name,
    "or": fields.text,
}
_CONDITION = fields.readers_of(Condition)
_REPEAT = fields.readers_of(Repeat, without=("steps",))


def read(root: YamlNode, validator: Validator, scenario: Scenario, system: System | None) -> Scenario:
    """Return the scenario with the steps or the faults of a file. The errors are recorded in `validator`."""
    if root["steps"].value and root["faults"].value:
        validator.reject_key(root["faults"], "a scenario has either `steps` or their short form `faults`")
    reader = _Reader(validator, scenario, system)
    steps = reader.read_steps(root["steps"])
    if (count := executed_steps(Block(steps))) > MOST_STEPS:
        message = f"with their repetitions, these are {count:,} steps; at most {MOST_STEPS:,} are allowed"
        validator.reject_key(root["steps"], message)
    elif (seconds := least_s(Block(steps))) > LONGEST_RUN_S:
        message = f"these steps take {seconds:,.0f} s; at most {LONGEST_RUN_S:,} s are allowed"
        validator.reject_key(root["steps"], message)
    return replace(scenario, steps=steps, faults=reader.read_faults(root["faults"]))


def entry(step: Step) -> dict[str, Any]:
    """Return a step in the form that it has in a file."""
    values: dict[str, Any]
    match step:
        case Inject():
            values = {step.fault: msgspec.to_builtins(step.options), "target": step.target, "as": step.name}
            values |= {"or": step.otherwise, "optional": step.optional or None, "quiet": step.quiet or None}
        case Heal(names):
            values = {"heal": _one_or_list(names)}
        case Sleep(seconds):
            values = {"sleep": seconds}
        case Wait(condition, within_s, otherwise):
            values = {"wait": _condition_entry(condition), "within_s": within_s}
            values["else"] = None if otherwise is Unmet.STOP else otherwise.value
        case Check(condition, any_round):
            values = {"check": _condition_entry(condition), "any_round": any_round or None}
        case Repeat(steps, times, within_s):
            limits = _without_none({"times": times, "within_s": within_s})
            if within_s and times == MOST_REPETITIONS:
                del limits["times"]
            values = {"repeat": limits, "steps": list(map(entry, steps))}
        case Round(steps, choices):
            values = {"round": dict(choices), "steps": list(map(entry, steps))}
        case _:
            values = {type(step).__name__.lower(): list(map(entry, step.steps))}
    return _without_none(values)


def one_line(step: Step) -> str:
    """Return a step as it is written in a file, but without its braces and without the steps that it contains."""
    values = entry(step)
    if isinstance(step, Block | Parallel | Background):
        return f"{next(iter(values))}:"
    values.pop("steps", None)
    text = yaml_document.quote(yaml_document.OneLine(values))
    return " ".join(text.split())[1:-1]


def timed_entry(fault: TimedFault) -> dict[str, Any]:
    """Return a fault of the short form in the form that it has in a file."""
    return _without_none({**entry(fault.step), "at_s": fault.at_s, "for_s": fault.for_s})


def _condition_entry(condition: Condition) -> str | dict[str, Any]:
    kind = condition.kind
    if kind not in CONDITION_KEYS:
        return kind.value
    values = msgspec.to_builtins(condition)
    if condition.of:
        values["of"] = _one_or_list(condition.of)
    if kind is ConditionKind.RAN:
        values = _without_none({**values, "count": None if condition.count == _NEVER else condition.count})
    subject = condition.count if kind in COUNTING else values["of"]
    return {kind.value: subject, **{key: values[key] for key in CONDITION_KEYS[kind] if key in values}}


def _one_or_list(names: Sequence[str]) -> str | list[str]:
    return names[0] if len(names) == 1 else list(names)


def _without_none(values: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in values.items() if value is not None}


@dataclass
class _Reader:
    """Reads steps from top to bottom, and remembers their names in order to check the references to them."""

    validator: Validator
    scenario: Scenario
    system: System | None
    names: dict[str, None] = field(default_factory=dict)
    """The names of the injections so far."""
    unhealed: set[str] = field(default_factory=set)

    def read_steps(self, node: YamlNode) -> Steps:
        """Return the valid steps of a list."""
        if not isinstance(node.value, list | None):
            self.validator.reject(node, f"{node} is not a list of steps")
            return ()
        steps = [self.validator.read(element, self._read_step) for element in node.elements]
        return tuple(step for step in steps if step is not None)

    def _read_step(self, node: YamlNode) -> Step | None:
        kind = next((key for key in node.keys if key in KINDS), None)
        if kind is None or any(map(_is_fault, node.keys)):
            return self._read_injection(node)
        values = self.validator.table(node, {kind: None, **KINDS[kind]})
        return self.validator.read(node[kind], lambda _: self._read_kind(kind, node, values))

    def _read_kind(self, kind: str, node: YamlNode, values: Mapping[str, Any]) -> Step:
        """Read a step that injects no fault. `values` has its further keys. Raises InvalidValue."""
        subject = node[kind]
        match kind:
            case "heal":
                return self._read_heal(subject)
            case "sleep":
                return Sleep(fields.number(least=0)(subject))
            case "wait":
                condition = self._read_condition(subject)
                if condition.kind in (*AFTER_HEAL, *TOTALS):
                    raise InvalidValue(
                        f"{condition.kind} is known only afterwards; use `check` after the heal"
                    )
                return Wait(condition, values.get("within_s"), values.get("else", Unmet.STOP))
            case "check":
                condition = self._read_condition(subject)
                if condition.kind in EVENTS:
                    raise InvalidValue(f"{condition.kind} describes a moment; use `wait`")
                return Check(condition, **values)
            case "repeat":
                return self._read_repeat(node)
            case "round":
                choices = {name: fields.text(subject[name]) for name in fields.mapping(subject)}
                return Round(self._read_nested(node["steps"]), choices)
        compounds: Mapping[str, type[Block | Parallel | Background]] = {
            "block": Block,
            "parallel": Parallel,
            "background": Background,
        }
        steps = self._read_nested(subject)
        skips = any(isinstance(step, Wait) and step.otherwise is Unmet.SKIP for step in steps)
        if kind == "parallel" and skips:
            raise InvalidValue(
                "a wait cannot skip other branches; put it in a `block` with the steps to skip"
            )
        return compounds[kind](steps)

    def _read_nested(self, node: YamlNode) -> Steps:
        if not node.elements:
            self.validator.reject(node, "missing; give a list of steps")
        for element in node.elements:
            if "round" in element.keys:
                self.validator.reject_key(element["round"], "a round cannot be inside another step")
        return self.read_steps(node)

    def _read_heal(self, node: YamlNode) -> Heal:
        names = self._read_references(node)
        if healed := [name for name in names if name not in self.unhealed]:
            raise InvalidValue(f"an earlier step already heals '{healed[0]}'")
        self.unhealed.difference_update(names)
        return Heal(names)

    def _read_repeat(self, node: YamlNode) -> Repeat:
        unhealed_before = set(self.unhealed)
        steps = self._read_nested(node["steps"])
        if not node["repeat"].keys:
            raise InvalidValue("give a limit, as in {times: 3} or {within_s: 10}")
        if unhealed := sorted(self.unhealed - unhealed_before):
            raise InvalidValue(
                f"each round must heal '{unhealed[0]}', because the next round uses that name again"
            )
        return Repeat(steps, **self.validator.table(node["repeat"], _REPEAT))

    def _read_references(self, node: YamlNode, also: Sequence[str] = ()) -> tuple[str, ...]:
        """Read the name of an earlier injection, or a list of such names. Raises InvalidValue."""
        names = tuple(map(fields.text, node.elements or [node]))
        for name in names:
            if names.count(name) > 1:
                raise InvalidValue(f"'{name}' is given twice")
            if name not in self.names and name not in also:
                listing = hint(name, (*self.names, *also)) or "; name an injection with `as`"
                raise InvalidValue(f"no earlier step is called '{name}'{listing}")
        return names

    def _read_condition(self, node: YamlNode) -> Condition:
        """Read a single word, or a mapping that has the kind as a key. Raises InvalidValue."""
        words = list(node.keys) or [str(node.plain())]
        kind = next((kind for word in words for kind in ConditionKind if kind == word), None)
        if kind is None:
            raise InvalidValue(f"unknown condition{hint(words[0], ConditionKind)}")
        if kind not in CONDITION_KEYS:
            if node.keys:
                raise InvalidValue(f"{kind} takes no value; write `wait: {kind}`")
            return Condition(kind)
        if not node.keys:
            example = 20 if kind in COUNTING else "NAME"
            raise InvalidValue(f"{kind} needs a value, as in {{{kind}: {example}}}")
        work = COUNTED_WORK.get(kind)
        if work and self.system and self.system.background_work.get(work, Counted.NEVER) is Counted.NEVER:
            raise InvalidValue(f"Acked cannot count the {work}s of {self.system.name}; use another condition")
        return self._read_arguments(kind, node)

    def _read_arguments(self, kind: ConditionKind, node: YamlNode) -> Condition:
        def read_one(name: YamlNode) -> str:
            fields.text(name)
            return self._read_references(name)[0]

        def read_subjects(names: YamlNode) -> tuple[str, ...]:
            if kind in (*AFTER_HEAL, *EVENTS, ConditionKind.OUT_OF_ROOM, ConditionKind.STORED_AGAIN):
                return (read_one(names),)
            return self._read_references(names, [ALL] if kind is ConditionKind.CAUGHT_UP else [])

        readers = {**_CONDITION, "of": read_subjects, "since": read_one, "after": read_one}
        subject = "count" if kind in COUNTING else "of"
        allowed = {kind.value: readers[subject], **{key: readers[key] for key in CONDITION_KEYS[kind]}}
        values = self.validator.table(node, allowed)
        if "seconds" in allowed:
            self.validator.require(node, "seconds", f"{kind} needs a duration")
        if "since" in values and "after" in values:
            raise InvalidValue("give either `since` or `after`")
        if kind is ConditionKind.RAN:
            values.setdefault("count", _NEVER)
        if kind in values:
            values[subject] = values.pop(kind)
        return Condition(kind, **values)

    def _read_injection(self, node: YamlNode) -> Inject | None:
        step = self._read_fault(node, _INJECT, also=tuple(KINDS))
        targets = [f"${name}" for name in self.names if not name.startswith(ANONYMOUS)]
        if step:
            self._check_references(step, node, targets)
        # The name of an invalid step is registered too, so that the references to it cause no further errors.
        if isinstance(name := node["as"].value, str):
            if name in self.unhealed:
                self.validator.reject(
                    node["as"], f"'{name}' is already the name of a fault that is not healed"
                )
            self.names[name] = None
            self.unhealed.add(name)
        return step

    def _check_references(self, step: Inject, node: YamlNode, targets: Sequence[str]) -> None:
        for part in step.target_parts:
            if part.startswith("$") and part not in targets:
                listing = hint(part, targets) or "; name an injection with `as`"
                self.validator.reject(node["target"], f"no earlier step is called '{part}'{listing}")

    def _read_fault(self, node: YamlNode, keys: Readers, also: Sequence[str] = ()) -> Inject | None:
        """Return the injection of a step or of a timed fault, or None if a field is invalid. Build its fault.

        `also` lists further words to suggest in place of an unknown fault.
        """
        validator = self.validator
        if not isinstance(node.value, dict):
            validator.reject(node, f"{node} is not a step such as {{kill: {{}}}}")
            return None
        earlier_problems = len(validator.problems)
        values = validator.read_all(node, keys)
        name = self._fault_name(node, keys, also)
        if "at_s" in keys:
            validator.require(node, "at_s", "give the time in seconds after the clients start")
        options = validator.read(node[name], fields.mapping)
        if options is None or len(validator.problems) > earlier_problems:
            return None
        step = Inject(
            validator.plugin_name(name, node[name]),
            values.get("target"),
            name=values.get("as"),
            options=options,
            otherwise=values.get("or"),
            optional=values.get("optional", False),
            quiet=values.get("quiet", False),
        )
        return self._check_fault(step, node, node[name])

    def _check_fault(self, step: Inject, node: YamlNode, options: YamlNode) -> Inject:
        """Check an injection's options, fallback and target. Return it with the target that was checked."""
        typed = TypedOptions.of(step.options)
        build = partial(assembly.fault, replace(step, options=typed), self.system)
        fault = self.validator.plugin(build, node, options)
        step = replace(step, options=typed.plain())
        if fault and isinstance(self.system, LeaderlessSystem):  # the fault's default target may be a role
            step = replace(step, target=step.target or fault.target())
        if fault and fault.trigger and step.quiet:
            self.validator.reject(
                node["quiet"], "the clients must keep working until a node reaches the trigger"
            )
        known = plugins.installed("acked.faults")
        if step.otherwise and step.otherwise not in (NOTHING, *known):
            self.validator.reject(node["or"], f"unknown fault{hint(step.otherwise, known)}")
        # `others` is None until Acked has inspected the deployment, so the targets cannot be checked before then.
        if not (self.scenario.compose and self.scenario.compose.others is None):
            self._check_roles(step, node["target"])
        return step

    def _check_roles(self, step: Inject, node: YamlNode) -> None:
        machines = self.scenario.machine_names
        has_primary = not isinstance(self.system, LeaderlessSystem)
        allowed = (*ROLES, *machines, "$name of an earlier step")
        roles = roles_of(self.scenario.nodes)
        without_primary = [name for name, role in roles.items() if not role.needs_primary]
        for part in step.target_parts:
            is_known = part in allowed or part in roles
            if not is_known and not part.startswith("$") and self.validator.valid("nodes"):
                self.validator.reject(node, f"'{part}' is neither a role nor a node{hint(part, allowed)}")
            elif is_known and part not in (*without_primary, *machines) and not has_primary:
                self.validator.reject(
                    node, f"the system has no primary; use a node, or {', '.join(without_primary)}"
                )

    def _fault_name(self, node: YamlNode, keys: Readers, also: Sequence[str]) -> str:
        """Return the key that names the fault, or "" if there is none. Any further unknown key is a mistake."""
        known = (*plugins.installed("acked.faults"), *also)
        others = [key for key in node.keys if key not in keys]
        faults = list(filter(_is_fault, others))
        if not others:
            self.validator.reject(node, f"names no fault; allowed: {', '.join(known)}")
        for key in others:
            if steps := _EQUIVALENT_STEPS.get(key):
                message = f"this field is not allowed here; write a sequence, as in `steps: {steps}`"
            elif key in KINDS:
                message = "this must be a step of its own, in the field `steps`"
            elif not faults:
                message = f"unknown fault{hint(key, (*known, *keys))}"
            elif key not in faults:
                message = f"unknown field{hint(key, keys)}"
            elif key != faults[0]:
                message = f"a step has only one fault, and this step already has {faults[0]}"
            else:
                continue
            self.validator.reject_key(node[key], message)
        return faults[0] if faults else ""

    def read_faults(self, listing: YamlNode) -> tuple[TimedFault, ...]:
        """Return the faults of the short form. Each repetition of a fault with `every_s` becomes a fault."""
        if not isinstance(listing.value, list | None):
            self.validator.reject(listing, f"{listing} is not a list of faults")
            return ()
        faults = []
        recurring = []
        repetitions = 0
        limit_s = self.scenario.time_limit_s
        for node in listing.elements:
            if (fault := self._read_timed_fault(node)) is None:
                continue
            faults.append(fault)
            every_s = self.validator.read_all(node, _TIMED).get("every_s")
            if every_s and limit_s / every_s > MOST_REPETITIONS:
                self.validator.reject(node["every_s"], f"a step can recur at most {MOST_REPETITIONS} times")
            elif every_s:
                # A fault occurs at most once for each complete period that fits into the time limit.
                times = (fault.at_s + number * every_s for number in range(1, int(limit_s / every_s)))
                recurring.append((fault, [at_s for at_s in times if at_s < limit_s]))
                repetitions += len(recurring[-1][1])
            if repetitions > _MOST_RECURRING:
                self.validator.reject_key(listing, f"the faults recur more than {_MOST_RECURRING:,} times")
                return ()
        if self.validator.valid("faults"):
            self._check_timed_names(faults, listing.elements)
        return (*faults, *_repetitions(recurring))

    def _read_timed_fault(self, node: YamlNode) -> TimedFault | None:
        if (step := self._read_fault(node, _TIMED)) is None:
            return None
        values = self.validator.read_all(node, _TIMED)
        limit_s = self.scenario.time_limit_s
        if self.validator.valid("time_limit_s") and values["at_s"] >= limit_s:
            message = f"{values['at_s']:g} s is too late; it must be below time_limit_s ({limit_s:g})"
            self.validator.reject(node["at_s"], message)
        return TimedFault.of(step, values["at_s"], values.get("for_s"))

    def _check_timed_names(self, faults: Sequence[TimedFault], nodes: Sequence[YamlNode]) -> None:
        """Check that names are unique, and that every `$name` refers to a fault with an earlier time."""
        times_s = {f"${fault.name}": fault.at_s for fault in faults if fault.name}
        targets = list[str]()
        for fault, node in sorted(zip(faults, nodes, strict=True), key=lambda pair: pair[0].at_s):
            self._check_references(fault.step, node, tuple(times_s))
            for part in fault.step.target_parts:
                if part in times_s and part not in targets:
                    times = f"it begins at {times_s[part]:g} s and this step begins at {fault.at_s:g} s"
                    self.validator.reject(node["target"], f"'{part}' must be an earlier step, but {times}")
            if f"${fault.name}" in targets:
                self.validator.reject(node["as"], f"'{fault.name}' is already the name of an earlier step")
            elif fault.name:
                targets.append(f"${fault.name}")


def _is_fault(key: str) -> bool:
    return key in plugins.installed("acked.faults") or ".py" in key


def _repetitions(recurring: Sequence[tuple[TimedFault, Sequence[float]]]) -> list[TimedFault]:
    """Return the repetitions of recurring faults. The second occurrence of a fault named `x` is named `x.2`.

    `recurring` pairs each fault with the times of its repetitions. If a repetition refers to a recurring fault,
    the reference is changed to the latest occurrence of that fault that does not begin after the repetition.
    """
    named = {f"${fault.name}": times for fault, times in recurring if fault.name}

    def latest(token: str, at_s: float) -> str:
        repeats = bisect.bisect_right(named.get(token, ()), at_s)
        return f"{token}.{repeats + 1}" if repeats else token

    def repetition(fault: TimedFault, number: int, at_s: float) -> TimedFault:
        target = fault.target and re.sub(r"\$[^\s+]+", lambda name: latest(name[0], at_s), fault.target)
        return replace(fault, at_s=at_s, name=fault.name and f"{fault.name}.{number}", target=target)

    later = [
        repetition(fault, number, at_s)
        for fault, times in recurring
        for number, at_s in enumerate(times, start=2)
    ]
    return sorted(later, key=lambda fault: fault.at_s)
