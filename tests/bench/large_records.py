"""Enlarges the records of short runs, because real ones of the benchmarks' sizes would take hours to produce."""

import functools
import json
import random
import shutil
from collections.abc import Iterator
from itertools import batched, product
from pathlib import Path
from typing import Any

from tests.bench.workspace import Workspace

_Event = dict[str, Any]

_LISTS = 4
_LIST_LENGTH = 100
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
    first = next(index for index, event in enumerate(events) if event.get("process", -1) >= 0)
    # The new operations fill the pause before the clients' first call, in which no call is pending.
    start_ns = events[first - 1]["return"]
    step_ns = (events[first]["call"] - start_ns) // (2 * operations + 2)
    first_id = events[first]["id"]
    lists: dict[str, list[int]] = {}
    added = _operations(random.Random(space.seed), operations, lists)
    with (run / "history.jsonl").open("w") as file:
        print(header, *lines[:first], sep="\n", file=file)
        for number, (call, answer) in enumerate(added):
            call |= {"id": first_id + number, "call": start_ns + (2 * number + 1) * step_ns}
            answer |= {"id": call["id"], "return": call["call"] + step_ns, "outcome": "ok"}
            print(json.dumps(call), json.dumps(answer), sep="\n", file=file)
        for event in (*events[first:], *_final_reads(events, lists)):
            print(json.dumps(event | {"id": event["id"] + operations}), file=file)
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
            yield call | {"f": kind, "args": [key]}, {"node": "n1", "value": values}
        else:
            shown = values[:-1] if draws.random() < _STALE_SHARE else values
            yield call | {"f": kind, "args": [[key]], "node": "n2"}, {"value": [shown]}


def _final_reads(events: list[_Event], lists: dict[str, list[int]]) -> Iterator[_Event]:
    """Yield the reads of the lists on each node, which follow the recorded events."""
    next_id = max(event["id"] for event in events) + 1
    now_ns = events[-1]["return"]
    for node, keys in product(("n1", "n2", "n3"), batched(lists, _KEYS_A_READ, strict=False)):
        yield {"id": next_id, "process": -1, "f": "peek", "args": [keys], "node": node, "call": now_ns}
        yield {"id": next_id, "return": now_ns, "outcome": "ok", "value": [lists[key] for key in keys]}
        next_id += 1
