"""Writes the parts of the manual that follow from the code, for `make -C docs reference`.

Each part stands between the lines `<!-- make reference: NAME -->` and `<!-- end -->`.
"""

import ast
import contextlib
import inspect
import itertools
import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import click
import msgspec

from harness import plugins
from harness.api import Maintenance, SettingError, System, SystemConfig
from harness.api.conditions import AFTER_HEAL, EVENTS, ConditionKind
from harness.api.options import OptionField, OptionSurvey
from harness.cli import catalog
from harness.cli.command_line import cli
from harness.scenario import step_file
from harness.scenario.scenario import WORKLOAD_FIELDS, Scenario
from tests.support.pages import adapter_api, rule_tables
from tests.support.pages.marked_parts import replace_part

DIRECTORY = Path(__file__).parents[3] / "docs/reference"

_RANGE = r"  \[[\d<=]*x[<>][^]]*]|; [\d<=]*x[<>][^]]*"
"""How click states the range of a number, as in `[x>=1]`."""

_IN_YAML = {
    **{name: f"workload.{name}" for name in WORKLOAD_FIELDS},
    "workload_options": "workload.OPTION",
}

_PARAGRAPHS = {
    "acked doctor": 1,
    "acked fuzz": 1,
    "acked init": 1,
    "acked list": 2,
    "acked system new": 1,
    "flaky": 2,
    "flush-error": 2,
}
"""How many paragraphs the manual shows. The default is one for a fault, and all for a command or a workload."""


def current_pages() -> dict[Path, str]:
    """Return the text that each generated page should have."""
    parts = {
        "adapter-api.md": {"names": adapter_api.lines()},
        "commands.md": {"commands": _commands()},
        "faults.md": {"faults": _plugins("faults")},
        "scenarios.md": {
            "fields": _field_list(_scenario_fields()),
            "steps": _field_list(catalog.COMMON_STEP_FIELDS),
            "conditions": _conditions(),
            "workloads": _plugins("workloads"),
        },
        "systems.md": {**_settings(), "methods": _methods()},
        "rules.md": {
            "losses": rule_tables.losses(),
            "commands": rule_tables.commands(),
        },
    }
    pages = {}
    for name, contents in parts.items():
        text = (DIRECTORY / name).read_text("utf-8")
        for mark, lines in contents.items():
            text = replace_part(
                text, f"make reference: {mark}", re.sub(r"\n{3,}", "\n\n", "\n".join(lines).strip()) + "\n"
            )
        pages[(DIRECTORY / name).resolve()] = text
    return pages


def _contexts(context: click.Context) -> Iterator[click.Context]:
    """Yield the context of each command that has no subcommands."""
    group = context.command
    if isinstance(group, click.Group):
        for name in group.list_commands(context):
            yield from _contexts(click.Context(group.get_command(context, name), context, name))
    else:
        yield context


def _commands() -> Iterator[str]:
    """Describe each command. An option that several commands have is described once."""
    root = click.Context(cli, info_name="acked", **cli.context_settings)
    options = {context: _options(context) for context in _contexts(root)}
    common = _shared_by_commands_with("--resume", options.values())
    database = [
        option
        for option in _shared_by_commands_with("--compose", options.values())
        if option not in common and not option[0].startswith("--results")
    ]
    groups = {"Common options": common, "Options for your own database": database}
    uses = Counter(itertools.chain(*options.values()))
    others = [option for option, count in uses.items() if count > 1 and option not in common + database]
    for heading, group in {**groups, "Other shared options": others}.items():
        yield from (f"## {heading}", "", *_option_list(group))
    for context, own in options.items():
        arguments = [piece for piece in context.command.collect_usage_pieces(context) if piece != "[OPTIONS]"]
        yield from (f"## {context.command_path}", "")
        if arguments:
            yield from (f"`{context.command_path} {' '.join(arguments)}`", "")
        paragraphs = inspect.cleandoc(context.command.help).split("\n\n")
        for paragraph in paragraphs[: _PARAGRAPHS.get(context.command_path)]:
            yield from (_escaped(paragraph), "")
        yield from _option_list([option for option in own if uses[option] == 1])
        whole = {heading: group for heading, group in groups.items() if set(group) <= set(own)}
        shared = [f"all [{heading.lower()}](#{heading.lower().replace(' ', '-')})" for heading in whole]
        shared += [
            f"`{option[0].split()[0]}`"
            for option in own
            if uses[option] > 1 and option not in itertools.chain(*whole.values())
        ]
        if shared:
            yield from (f"Shared options: {', '.join(shared)}.", "")


def _shared_by_commands_with(flag: str, commands: Iterable[list[tuple[str, str]]]) -> list[tuple[str, str]]:
    """Return the options that all commands with the option `flag` have."""
    first, *rest = (options for options in commands if any(name.split()[0] == flag for name, _ in options))
    return [option for option in first if all(option in options for options in rest)]


def _options(context: click.Context) -> list[tuple[str, str]]:
    records = (each.get_help_record(context) for each in context.command.params)
    return [
        (re.sub(r"INTEGER( RANGE)?", "N", name), re.sub(_RANGE, "", text))
        for name, text in filter(None, records)
        if name.startswith("--")
    ]


def _option_list(options: Sequence[tuple[str, str]]) -> Iterator[str]:
    yield from (f"- `{name}`: {' '.join(_escaped(text).split())}" for name, text in options)
    yield ""


def _plugins(kind: str) -> Iterator[str]:
    """Describe each fault or workload. An option that several of them have is described once."""
    entries = list(catalog.KINDS[kind](None))
    options = {}
    for entry in entries:
        prefix = "workload." if kind == "workloads" else f"{entry.name}."
        fields = (field for field in entry.fields if field.name.startswith(prefix))
        options[entry.name] = [(_spelling(each, prefix), each.meaning and _meaning(each)) for each in fields]
    uses = Counter(itertools.chain(*options.values()))
    shared = [option for option, count in uses.items() if count > 1]
    yield from ("### Shared options", "", *_plugin_options(shared))
    for entry in entries:
        own = options[entry.name]
        description = entry.description[: _PARAGRAPHS.get(entry.name, 1 if kind == "faults" else None)]
        yield from (f"### {entry.name}", "", " ".join(description), "")
        yield from _plugin_options([option for option in own if option not in shared])
        if names := [name.split()[0] for name, text in own if (name, text) in shared]:
            yield from (f"[Shared options](#shared-options): {', '.join(names)}.", "")


def _plugin_options(options: Sequence[tuple[str, str]]) -> Iterator[str]:
    yield from (f"- {name}: {text}" for name, text in options if text)
    if undescribed := [name for name, text in options if not text]:
        yield from ("", f"Options: {', '.join(undescribed)}.")
    yield ""


def _scenario_fields() -> Iterator[OptionField]:
    """Yield the fields of a scenario, each with the docstring that follows it in the class."""
    body = ast.parse(inspect.getsource(Scenario)).body[0].body
    meanings = {
        field.target.id: " ".join(following.value.value.split())
        for field, following in itertools.pairwise(body)
        if isinstance(field, ast.AnnAssign) and isinstance(following, ast.Expr)
    }
    for field in msgspec.structs.fields(Scenario):
        if field.name in ("stated_mode", "mode_settings"):  # parsing derives them
            continue
        name = _IN_YAML.get(field.name, field.encode_name)
        default = None if field.default is msgspec.NODEFAULT else field.default
        yield OptionField(name, default, field.required, meanings[field.name])


def _conditions() -> Iterator[str]:
    """Describe each condition with its docstring, grouped by the steps that accept it."""
    events, states, after_heal = [], [], []
    for name, meaning in adapter_api.members_of(ConditionKind):
        assert meaning, f"the condition {name} has no docstring"
        kind = ConditionKind[name]
        keys = list(step_file.CONDITION_KEYS.get(kind, ()))
        value = "NAME"
        if kind in EVENTS:
            group = events
        elif kind in AFTER_HEAL:
            group = after_heal
        else:
            group = states
            value = "NUMBER" if kind in step_file.COUNTING else "NAMES"
            keys.remove("since")
            keys.remove("after")
        spelling = f"`{kind}: {value}`" if kind in step_file.CONDITION_KEYS else f"`{kind}`"
        further = f" ({', '.join(f'`{key}`' for key in keys)})" if keys else ""
        group.append(f"- {spelling}{further}: {' '.join(meaning.split())}")
    yield from ("Only `wait` accepts these conditions:", "", *events, "")
    yield "Both `wait` and `check` accept these conditions, which all have the keys `since` and `after`:"
    yield from ("", *states, "")
    yield from ("Only a `check` after the heal accepts these conditions:", "", *after_heal)


def _settings() -> dict[str, Iterable[str]]:
    """Return the settings of the store, of `program`, and of all other systems, which share settings."""
    surveys = {
        name: _survey(name) for name in sorted(plugins.installed("acked.systems")) if name != "compose"
    }
    store, program = surveys.pop("reference"), surveys.pop("program")
    return {
        "settings": _by_systems({name: list(_field_list(fields)) for name, fields in surveys.items()}),
        "settings of the store": _field_list(store),
        "settings of a program": _field_list(program),
    }


def _methods() -> Iterator[str]:
    """Describe each method of `operate` with the first line of its docstring."""
    methods = defaultdict(list)
    for name in sorted(plugins.installed("acked.systems")):
        adapter = plugins.load(System, name)
        for operation in adapter.operations if issubclass(adapter, Maintenance) else ():
            method = getattr(adapter, operation)
            assert method.__doc__, f"the method {operation} of {name} has no docstring"
            _, _, *arguments = inspect.signature(method).parameters
            spelling = f"{operation}({', '.join(arguments)})" if arguments else operation
            methods[name].append(f"- `{spelling}`: {method.__doc__.splitlines()[0]}")
    return _by_systems(methods)


def _by_systems(items: dict[str, list[str]]) -> Iterator[str]:
    """Yield each item once, below the names of all systems that have it."""
    systems = defaultdict(list)
    for name, own in items.items():
        for item in own:
            systems[item].append(name)
    for names, group in itertools.groupby(sorted(systems, key=systems.get), key=systems.get):
        yield from (f"**{', '.join(names)}**", "", *group, "")


def _survey(system: str) -> list[OptionField]:
    survey, maker = OptionSurvey(), plugins.load(System, system)
    config = SystemConfig(mode=maker.modes[0], nodes=("n1", "n2", "n3"), settings=survey, seed=0)
    with contextlib.suppress(SettingError):  # a system reads its settings before it refuses this cluster
        maker(config)
    assert survey.fields, f"{system} has not read its settings"
    assert all(field.meaning for field in survey.fields.values()), f"a setting of {system} has no description"
    return list(survey.fields.values())


def _field_list(fields: Iterable[OptionField]) -> Iterator[str]:
    return (f"- {_spelling(field)}: {_meaning(field)}" for field in fields)


def _spelling(field: OptionField, prefix: str = "") -> str:
    """Return the name of a field, with its default in parentheses."""
    name, default = f"`{field.name.removeprefix(prefix)}`", _default(field)
    return f"{name} ({default})" if default else name


def _default(field: OptionField) -> str:
    if field.required:
        return "required"
    if field.default in (None, "", (), [], {}):
        return ""
    text = field.default if isinstance(field.default, str) else json.dumps(field.default).removesuffix(".0")
    return f"default `{text}`"


def _meaning(field: OptionField) -> str:
    allowed = f" ({', '.join(f'`{each}`' for each in field.allowed)})" if field.allowed else ""
    return field.meaning + allowed


def _escaped(text: str) -> str:
    """Return a help text as Markdown, with the names of options as code."""
    return re.sub(r"(`[^`]*`)|(--[a-z][a-z-]*)", lambda match: match[1] or f"`{match[2]}`", text)


if __name__ == "__main__":
    for page, text in current_pages().items():
        page.write_text(text, "utf-8")
