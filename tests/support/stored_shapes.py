"""Describes the fields of all stored records. `python -m tests.support.stored_shapes` saves the description."""

from collections.abc import Iterator
from pathlib import Path

from msgspec import inspect

from harness.api.injection import Injection
from harness.api.machine import LogTime
from harness.api.progress import FlushedSample, NodeReading, StatusSample
from harness.api.run_state import RunState
from harness.batch.merge.bundles import Header
from harness.batch.merge.shard_inputs import ShardInputs
from harness.batch.record.records import BatchRecord, JournalEntry, ShrunkScenario
from harness.batch.record.retention import NightlyKeepPolicy
from harness.cli import catalog
from harness.cli.commands.run import _DeploymentRecord
from harness.features.disk_log.record import DiskLog
from harness.nightly.history_cache import _Entry
from harness.record import node_events
from harness.record.batch_result import BatchResult
from harness.record.formats import FORMAT
from harness.record.result import RunResult
from harness.record.run_directory import RunInfo
from harness.record.starvation import StarvationPeriod
from harness.record.step_log import StepOutcome
from harness.scenario.scenario import Scenario

SAVED = Path(__file__).with_name("stored_shapes.txt")

RELEASED = 2
"""The latest format that a release has written."""

FILES = {
    "run.json": RunInfo,
    "scenario.json": Scenario,
    "course.json": RunState,
    "results.json": RunResult,
    "deployment.json": _DeploymentRecord,
    "disk_log.json": DiskLog,
    "injections.jsonl": Injection,
    "steps.jsonl": StepOutcome,
    "status.jsonl": StatusSample,
    "flushed.jsonl": FlushedSample,
    "readings.jsonl": NodeReading,
    "starvation.jsonl": StarvationPeriod,
    "log_times.jsonl": LogTime,
    "evidence/*.jsonl": node_events.NodeOutputLine,
    "evidence/*.clock.jsonl": node_events.ClockSample,
    "progress.json": BatchRecord,
    "journal.jsonl": JournalEntry,
    "shortest/*.json": ShrunkScenario,
    "shard.json": Header,
    "shard-inputs.json": ShardInputs,
    "keep.json": NightlyKeepPolicy,
    ".earlier.msgpack.z": _Entry,
}
"""The type of the record in each file, or in each of its lines."""

RESULTS = {
    command: kind
    for command, (_, kinds) in catalog.RECORDS.items()
    for kind in kinds
    if issubclass(kind, BatchResult)
}
"""The type of the record in `batch.json` for each command."""


def describe() -> str:
    """Return the current format, and a line for each field of each stored record."""
    fields: dict[type, list[str]] = {}
    for kind in (*FILES.values(), *RESULTS.values()):
        _name(inspect.type_info(kind), fields)
    return "\n".join((f"format {FORMAT}", *sorted(line for lines in fields.values() for line in lines), ""))


def save() -> None:
    """Save the description, unless the current format has been released."""
    if FORMAT <= RELEASED:
        raise SystemExit(f"a release has written format {FORMAT}, so increase FORMAT first")
    SAVED.write_text(describe())


def _name(kind: inspect.Type, fields: dict[type, list[str]]) -> str:
    """Return the name of a type, and add the fields of the records within it to `fields`."""
    if hasattr(kind, "fields"):
        if kind.cls not in fields:
            fields[kind.cls] = []  # a record may contain itself
            for field in kind.fields:
                fields[kind.cls].append(
                    f"{kind.cls.__name__}.{field.encode_name}: {_name(field.type, fields)}"
                )
        return kind.cls.__name__
    if isinstance(kind, inspect.Metadata):
        return _name(kind.type, fields)
    if isinstance(kind, inspect.EnumType):
        return " | ".join(sorted(repr(member.value) for member in kind.cls))
    if isinstance(kind, inspect.LiteralType):
        return " | ".join(sorted(map(repr, kind.values)))
    if isinstance(kind, inspect.UnionType):
        return " | ".join(sorted(_name(choice, fields) for choice in kind.types))
    name = type(kind).__name__.removesuffix("Type").lower()
    arguments = ", ".join(_name(argument, fields) for argument in _arguments(kind))
    return f"{name}[{arguments}]" if arguments else name


def _arguments(kind: inspect.Type) -> Iterator[inspect.Type]:
    yield from getattr(kind, "item_types", ())
    yield from (
        getattr(kind, name) for name in ("item_type", "key_type", "value_type") if hasattr(kind, name)
    )


if __name__ == "__main__":
    save()
