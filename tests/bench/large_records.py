"""Enlarges the records of short runs, because real ones of the benchmarks' sizes would take hours to produce."""

import functools
import heapq
import itertools
import json
import random
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from tests.bench.workspace import Workspace

_Event = dict[str, Any]

_LISTS = 4
_LIST_LENGTH = 100
_BEFORE_FAULTS_NS = 250_000_000
_CLIENTS = 8
_KEYS_A_READ = 200
_FIRST_VALUE = 10**6
_STALE_SHARE = 0.3
"""This share of the reads of a replica lacks the latest write."""


@functools.cache
def long_run(space: Workspace, operations: int) -> Path:
    """Return a run of the toy system that loses writes in a failover, with this many additional operations."""
    run = space.new_path()
    shutil.copytree(_toy_run(space), run)
    header, *lines = (run / "history.jsonl").read_text().splitlines()
    events = [json.loads(line) for line in lines]
    start_ns = next(event["call"] for event in events if event.get("process", -1) >= 0)
    lists: dict[str, list[int]] = {}
    added = _timed(_operations(random.Random(space.seed), operations, lists), start_ns, operations)
    merged = heapq.merge(events, added, key=lambda event: event.get("call") or event["return"])
    with (run / "history.jsonl").open("w") as file:
        print(header, file=file)
        for event in _numbered(itertools.chain(merged, _final_reads(lists, events[-1]["return"]))):
            print(json.dumps(event), file=file)
    return run


@functools.cache
def large_batch(space: Workspace, runs: int, name: str) -> Path:
    """Return a nightly run with this many runs of ten test cases. Its only shard's bundle is beside it."""
    results = space.new_path()
    scenarios = ["primary-restarts", "primary-destroyed", "primary-paused", "all-lose-power", "switchover"]
    entry = {"scenarios": scenarios, "modes": ["semi_sync", "quorum"], "backend": ["sim"]}
    plan = {"name": "large", "budget": "1h", "matrix": [entry | {"seeds": {"fixed": [1], "new": 0}}]}
    command = ("nightly", space.save(plan), "--shard", "1/1")
    space.acked(*command, "--name", name, "--results", results)
    journal = results / name / "journal.jsonl"
    entries = [json.loads(line) for line in journal.read_text().splitlines()]
    with journal.open("a") as file:
        for seed in range(2, runs // len(entries) + 1):
            for entry in entries:
                changes = {"seed": seed, "name": f"{entry['test_case']}-s{seed}", "directory": None}
                print(json.dumps(entry | {"summary": entry["summary"] | changes}), file=file)
    space.acked(*command, "--resume", results / name)  # writes the result and the bundle again
    return results / name


@functools.cache
def _toy_run(space: Workspace) -> Path:
    """The toy system reports no node events, which additional writes would contradict."""
    space.acked("system", "new", "toy")
    run = space.new_path()
    space.acked("run", "toy/failover.yaml", "--seed", space.seed, "--directory", run, code=1)
    return run


def _operations(
    draws: random.Random, count: int, lists: dict[str, list[int]]
) -> Iterator[tuple[_Event, _Event]]:
    """Yield calls and answers in the proportions of the default workload, and add their writes to `lists`."""
    writes = 0
    for _ in range(count):
        key = f"added-{writes // (_LISTS * _LIST_LENGTH) * _LISTS + draws.randrange(_LISTS)}"
        values = lists.setdefault(key, [])
        call = {"process": 1000 + draws.randrange(_CLIENTS)}
        kind = draws.choices(("append", "get", "peek"), (80, 15, 5))[0]
        if kind == "append":
            values.append(_FIRST_VALUE + writes)
            writes += 1
            yield call | {"f": kind, "args": [key, values[-1]]}, {"node": "n1"}
        elif kind == "get":
            yield call | {"f": kind, "args": [key]}, {"node": "n1", "value": list(values)}
        else:
            shown = values[:-1] if draws.random() < _STALE_SHARE else list(values)
            yield call | {"f": kind, "args": [[key]], "node": "n2"}, {"value": [shown]}


def _timed(operations: Iterable[tuple[_Event, _Event]], start_ns: int, count: int) -> Iterator[_Event]:
    step_ns = _BEFORE_FAULTS_NS // (2 * count)
    for number, (call, answer) in enumerate(operations):
        call_ns = start_ns + 2 * number * step_ns
        yield call | {"id": "added", "call": call_ns}
        yield answer | {"id": "added", "return": call_ns + step_ns, "outcome": "ok"}


def _final_reads(lists: dict[str, list[int]], at_ns: int) -> Iterator[_Event]:
    for node, keys in itertools.product(
        ("n1", "n2", "n3"), itertools.batched(lists, _KEYS_A_READ, strict=False)
    ):
        yield {"id": "added", "process": -1, "f": "peek", "args": [keys], "node": node, "call": at_ns}
        yield {"id": "added", "return": at_ns, "outcome": "ok", "value": [lists[key] for key in keys]}


def _numbered(events: Iterable[_Event]) -> Iterator[_Event]:
    """Replace the ids, which need be unique only among the pending calls, with the numbers of the calls."""
    numbers = itertools.count()
    pending = {}
    for event in events:
        if "call" in event:
            pending[event["id"]] = next(numbers)
        yield event | {"id": pending[event["id"]]}
