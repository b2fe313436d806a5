"""Compares the search with the known verdicts of Porcupine's histories, which ACKED_ORACLES locates.

That directory contains the histories in `etcd/` and `kv/`, and a `verdicts.json` that maps each relative path to
`holds` or `violated`.
"""

import json
import math
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from checkers.consistency.linearizability import (
    IMPOSSIBLE,
    Budget,
    Call,
    Model,
    RegisterModel,
    is_linearizable,
)
from checkers.evidence.keys import KeyAction

BUDGET = Budget(started_s=0, time_limit_s=math.inf, memory_limit_mb=1_000)

ETCD = re.compile(r"INFO\s+jepsen\.util - (\d+)\s+:(\w+)\s+:(\w+)\s+()(.*)")
KV = re.compile(r'\{:process (\d+), :type :(\w+), :f :(\w+), :key "(.*?)", :value "?(.*?)"?\}')


class TextModel(Model):
    """A string with `get`, `put` and `append`. It allows no reductions, so it tests the plain search."""

    initial = ""

    def __init__(self, calls):
        pass

    def apply(self, state, action, *, answered):
        if action.f == "read":
            return state if action.answer == state else IMPOSSIBLE
        return action.args[0] if action.f == "put" else state + action.args[0]

    def is_observable(self, call):
        return True

    def is_harmless(self, call):
        return False


def etcd_action(f: str, asked: str, kind: str, answered: str) -> KeyAction:
    if f == "read":
        return KeyAction(f=f, args=(), answer=int(answered) if answered.isdigit() else None)
    return KeyAction(f=f, args=tuple(map(int, re.findall(r"\d+", asked))), answer=kind == "ok")


def kv_action(f: str, asked: str, kind: str, answered: str) -> KeyAction:
    return (
        KeyAction(f="read", args=(), answer=answered)
        if f == "get"
        else KeyAction(f=f, args=(asked,), answer=None)
    )


def parse(path: Path, pattern: re.Pattern[str], make_action) -> Iterator[tuple[str, Call]]:
    """Yield each call with its key. Line numbers serve as times, and a failed `cas` was refused."""
    events = [match.groups() for match in map(pattern.fullmatch, path.read_text().splitlines()) if match]
    for at, (process, kind, f, key, asked) in enumerate(events):
        if kind != "invoke":
            continue
        end = next((later for later in range(at + 1, len(events)) if events[later][0] == process), None)
        _, outcome, _, _, answered = events[at if end is None else end]
        action = make_action(f, asked, outcome, answered)
        call = Call(id=at, process=int(process), call_ns=at, return_ns=None, actions=(action,))
        known = outcome == "ok" or (outcome, f) == ("fail", "cas")
        yield key, replace(call, return_ns=end) if known else call.with_unknown_outcome()


@pytest.mark.needs("oracles")
@pytest.mark.parametrize(
    "directory,pattern,make_action,model",
    [("etcd", ETCD, etcd_action, RegisterModel), ("kv", KV, kv_action, TextModel)],
    ids=["etcd", "kv"],
)
def test_the_search_gives_the_known_verdicts(directory, pattern, make_action, model):
    root = Path(os.environ["ACKED_ORACLES"])
    known = json.loads((root / "verdicts.json").read_text())
    expected = {name: verdict == "holds" for name, verdict in known.items() if name.startswith(directory)}
    assert set(expected.values()) == {True, False}
    found = {}
    for name in expected:
        by_key: dict[str, list[Call]] = {}
        for key, call in parse(root / name, pattern, make_action):
            by_key.setdefault(key, []).append(call)
        found[name] = all(is_linearizable(model, calls, BUDGET) for calls in by_key.values())
    assert found == expected
