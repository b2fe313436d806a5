"""Show what this host can do, and what to install.

The exit code is 0 if `acked verify` can run here, and 2 otherwise.
"""

import importlib.util
import os
import platform
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import click

from harness import plugins
from harness.api.machine import Check, ProbesHost
from harness.cli import options, systems
from harness.cli.display import Coloured, Display, print_result
from harness.extras import pip_command
from harness.verdict import ExitCode, Verdict

ENOUGH_FREE_BYTES = 1 << 30
ENOUGH_FLUSHES_PER_SECOND = 100
_MEASURE_S = 0.3

NEEDED = frozenset({"Python", "ip", "nft", "unshare", "mount", "setpriv", "namespaces", "machines"})
"""The checks that `acked verify` requires. Any other failed check only costs cells, speed or tests."""


@click.command(help=__doc__)
@options.as_json
def command(*, as_json: bool) -> int:
    display, checks = Display(stderr=False), []
    for check in examine(Path("runs")):
        checks.append(check)
        if not as_json:
            severity = Verdict.VIOLATED if check.what in NEEDED else Verdict.INCONCLUSIVE
            state = Coloured("ok      ", Verdict.HOLDS) if check.ok else Coloured("missing ", severity)
            display.say(state, f" {check.what:<14} {check.detail}")
    missing = [check.what for check in checks if not check.ok]
    if needed := [what for what in missing if what in NEEDED]:
        conclusion = f"acked verify can't run here: {', '.join(needed)} missing"
    else:
        conclusion = "acked verify can run here" + (f", without {', '.join(missing)}" if missing else "")
    rows = [{**check._asdict(), "needed": check.what in NEEDED} for check in checks]
    states = list(systems.states())
    result = {"verify": not needed, "checks": rows, "systems": [state._asdict() for state in states]}
    print_result(result, ["", *systems.lines(states), "", conclusion], as_json=as_json)
    return ExitCode.INCONCLUSIVE if needed else ExitCode.HOLDS


def examine(results: Path) -> Iterator[Check]:
    """Check the host, and the disk that will hold the folder `results`. This takes a few seconds."""
    yield _check("Python", sys.version_info >= (3, 11), platform.python_version(), "3.11 is needed")
    yield _program("setpriv", "util-linux", "stops cells when `acked verify` dies")
    local: ProbesHost = plugins.load("acked.machines", "local")
    yield from local.probe_host()
    yield _check(
        "FUSE", os.access("/dev/fuse", os.R_OK | os.W_OK), "/dev/fuse", "load the kernel module fuse"
    )
    fast = importlib.util.find_spec("uvloop") is not None
    yield Check(
        "uvloop", fast, "installed" if fast else f"makes clients 4 × faster: run `{pip_command('uvloop')}`"
    )
    folder = next(each for each in (results.resolve(), *results.resolve().parents) if each.is_dir())
    rate = _flushes_per_second(folder)
    advice = "verdicts stay correct, but latencies mean little; use a faster disk or fewer --jobs"
    yield _check("disk flushes", rate >= ENOUGH_FLUSHES_PER_SECOND, f"{rate:.0f} a second", advice)
    free = shutil.disk_usage(folder).free
    advice = "free some space, or choose another folder with --results"
    yield _check("free space", free >= ENOUGH_FREE_BYTES, f"{free / 2**30:.1f} GiB at {folder}", advice)


def _check(what: str, ok: bool, detail: str, advice: str) -> Check:
    return Check(what, ok, detail if ok else f"{detail}: {advice}")


def _program(name: str, package: str, purpose: str) -> Check:
    path = shutil.which(name)
    return Check(name, path is not None, path or f"{purpose}: apt-get install {package}")


def _flushes_per_second(folder: Path) -> float:
    """Measure how often the folder's disk can write and flush 4 KiB."""
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        began, flushes = time.monotonic(), 0
        while (elapsed_s := time.monotonic() - began) < _MEASURE_S:
            file.write(bytes(4096))
            os.fdatasync(file.fileno())
            flushes += 1
    return flushes / elapsed_s
