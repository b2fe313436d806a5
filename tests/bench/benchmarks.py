"""The rows of `make bench`. Each function prepares its input, and returns the cost of what a user would call."""

import shutil
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from playwright.sync_api import sync_playwright

from tests.bench.large_records import large_batch, long_run
from tests.bench.workspace import Cost, Workspace
from tests.support.compare.commits import ROOT

_RATE = 2000

_TEST = """
import pytest

@pytest.mark.parametrize("seed", range({first}, {first} + {count}))
def test_failover(acked, seed):
    steps = [{{"wait": {{"acknowledged": 20}}}}, {{"kill": {{}}, "target": "primary"}}, {{"wait": "new-primary"}}]
    acked.run(mode="quorum", steps=steps, seed=seed, time_limit_s=1).assert_passed()
"""


class Benchmark(NamedTuple):
    """`size` is the usual size, or 0 if the input has none."""

    name: str
    measure: Callable[[Workspace, int], Cost]
    size: int = 0
    unit: str = ""


def _command(*arguments: str) -> Callable[[Workspace, int], Cost]:
    return lambda space, _: space.acked(*arguments)


def _simulate(space: Workspace, *, code: int = 0, **fields: Any) -> Cost:
    scenario = {"name": "bench", "mode": "async", "backend": "sim", "seed": space.seed, "time_limit_s": 1}
    return space.acked("run", space.save(scenario | fields), code=code)


def _run_writes(space: Workspace, writes: int) -> Cost:
    steps = [
        {"wait": {"acknowledged": writes}, "within_s": 60},
        {"kill": {}, "target": "primary"},
        {"wait": "new-primary"},
    ]
    return _simulate(space, workload={"rate": _RATE}, steps=steps)


def _run_losses(space: Workspace, operations: int) -> Cost:
    steps = [
        {"partition": {"shape": "primary-isolated"}, "as": "old"},
        {"sleep": operations / _RATE},
        {"kill": {}, "target": "$old"},
        {"promote": {}, "target": "most-advanced"},
        {"sleep": 1},
    ]
    fields = {"guarantee": "no acknowledged write is lost", "settings": {"failover": "manual"}}
    return _simulate(space, code=1, workload={"rate": _RATE}, steps=steps, **fields)


def _run_faults(space: Workspace, faults: int) -> Cost:
    pause = [
        {"pause": {}, "target": "n3", "as": "paused"},
        {"sleep": 0.05},
        {"heal": "paused"},
        {"sleep": 0.05},
    ]
    return _simulate(space, workload={"rate": 20}, steps=pause * faults)


def _run_restore(space: Workspace, writes: int) -> Cost:
    steps = [
        {"wait": {"acknowledged": writes}, "within_s": 60},
        {"backup": {}, "target": "primary"},
        {"remove-member": {}, "target": "replica", "as": "removed"},
        {"sleep": 0.5},
        {"heal": "removed"},
        {"restore": {}, "target": "all"},
        {"wait": {"acknowledged": 20}},
    ]
    return _simulate(space, mode="quorum", workload={"rate": _RATE}, steps=steps)


def _run_locally(space: Workspace, runs: int) -> Cost:
    scenario = {
        "name": "bench",
        "mode": "quorum",
        "backend": "local",
        "seed": space.seed,
        "time_limit_s": 0.2,
    }
    return space.acked("run", space.save(scenario), "--repeat", runs, "--jobs", 1)


def _shrink(space: Workspace, _: int) -> Cost:
    bug = "settings.bug=promote-the-shortest-log"
    scenario = ROOT / "docs/examples/lagging-replica.yaml"
    return space.acked("run", scenario, "--set", bug, "--backend", "sim", "--shrink", code=1)


def _combinations(space: Workspace, seconds: int) -> Cost:
    scope = ("--backend", "sim", "--mode", "quorum", "--scenario", "combinations")
    return space.acked("verify", *scope, "--seed", space.seed, "--set", f"combinations_s={seconds}")


def _fuzz(space: Workspace, seeds: int) -> Cost:
    return space.acked("fuzz", "--seed", space.seed, "--seeds", seeds, "--results", space.new_path())


def _nightly(space: Workspace, runs: int) -> Cost:
    seeds = {"fixed": list(range(space.seed, space.seed + runs)), "new": 0}
    entry = {"scenarios": ["primary-destroyed"], "modes": ["quorum"], "backend": ["sim"], "seeds": seeds}
    plan = space.save({"name": "bench", "budget": "1h", "matrix": [entry]})
    return space.acked("nightly", plan, "--results", space.new_path())


def _check(space: Workspace, operations: int) -> Cost:
    return space.acked("check", long_run(space, operations), "--trust", code=1)


def _export(space: Workspace, operations: int) -> Cost:
    return space.acked("export", long_run(space, operations), "--trust", "--out", space.new_path(".edn"))


def _merge(space: Workspace, runs: int) -> Cost:
    return space.acked("merge", large_batch(space, runs, "first").parent, "--results", space.new_path())


def _compare(space: Workspace, runs: int) -> Cost:
    return space.acked("compare", large_batch(space, runs, "first"), large_batch(space, runs, "second"))


def _check_system(space: Workspace, _: int) -> Cost:
    space.acked("system", "new", "mine")
    return space.acked("system", "check", "./mine/system.py:MineSystem")


def _pytest(space: Workspace, tests: int) -> Cost:
    module = space.directory / f"test_{tests}.py"
    module.write_text(_TEST.format(first=space.seed, count=tests))
    return space.python("-m", "pytest", "-p", "harness.testing.plugin", "--acked-backend=sim", module)


def _open_page(space: Workspace, operations: int) -> Cost:
    """Return the time until the timeline responds, and the size of the page's JavaScript heap."""
    page_file = long_run(space, operations) / "report.html"
    if page_file.stat().st_mtime < page_file.with_name("history.jsonl").stat().st_mtime:
        _check(space, operations)
    with sync_playwright() as playwright:
        arguments = ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND"]
        page = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=arguments).new_page()
        page.screenshot()  # waits until the browser has started
        began = time.monotonic()
        page.goto(page_file.as_uri())
        page.wait_for_selector(".tl-live")
        seconds = time.monotonic() - began
        heap = page.context.new_cdp_session(page).send("Runtime.getHeapUsage")
    return Cost(seconds, heap["totalSize"] / 1e6)


BENCHMARKS = (
    Benchmark("--help", _command("--help")),
    Benchmark("list", _command("list", "faults")),
    Benchmark("doctor", _command("doctor")),
    Benchmark("init", _command("init")),
    Benchmark("system check", _check_system),
    Benchmark("run", _run_writes, 4000, "writes"),
    Benchmark("run, losses", _run_losses, 2000, "operations"),
    Benchmark("run, faults", _run_faults, 50, "faults"),
    Benchmark("run, restore", _run_restore, 1000, "writes"),
    Benchmark("run, local", _run_locally, 2, "runs"),
    Benchmark("run --shrink", _shrink),
    Benchmark("verify", _command("verify", "--backend", "sim", "--quick", "--seed", "1")),
    Benchmark("verify, combinations", _combinations, 20, "seconds"),
    Benchmark("fuzz", _fuzz, 10, "seeds"),
    Benchmark("nightly", _nightly, 5, "runs"),
    Benchmark("check", _check, 100_000, "operations"),
    Benchmark("export", _export, 100_000, "operations"),
    Benchmark("merge", _merge, 1000, "runs"),
    Benchmark("compare", _compare, 1000, "runs"),
    Benchmark("pytest", _pytest, 5, "tests"),
    Benchmark("report.html", _open_page, 100_000, "operations"),
)
