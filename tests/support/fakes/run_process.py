"""Stands in for the process of a test case: `run_process.py BEHAVIOUR DIRECTORY`."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from harness.files import manifests
from harness.verdict import Verdict


def write(verdict: Verdict, *, skipped: str | None = None, forbidden: int = 0, cut: bool = False) -> None:
    # Imported late: they load numpy, and a test case that hangs must get there before its deadline.
    import msgspec

    from harness.api.checker import CheckResult
    from harness.record.result import RunResult

    result = RunResult(
        name=DIRECTORY.name,
        verdict=verdict,
        mode="async",
        seed=1,
        acknowledged=812,
        looked_for=812,
        lost=forbidden,
        forbidden=forbidden,
        skipped=skipped,
        interrupted=cut,
        checks=(CheckResult(checker="durability", verdict=verdict, summary=""),) if cut else (),
    )
    manifests.claim(DIRECTORY / "results.json").write_bytes(msgspec.json.encode(result))


def note(number: int, frame: object) -> None:
    with (DIRECTORY / "signals").open("a") as file:
        file.write(f"{signal.Signals(number).name}\n")
    if BEHAVIOUR.startswith("polite"):
        write(Verdict.PASSED)
        os._exit(0)
    if BEHAVIOUR == "inconclusive-at-the-signal":
        write(Verdict.INCONCLUSIVE)
        os._exit(2)
    if BEHAVIOUR.startswith("cut-"):
        write(Verdict(BEHAVIOUR.removeprefix("cut-")), cut=True)
        os._exit(130)


def write_pid() -> None:
    (DIRECTORY / ".pid").write_text(str(os.getpid()))
    (DIRECTORY / ".pid").rename(DIRECTORY / "pid")


if __name__ == "__main__":
    BEHAVIOUR, DIRECTORY = sys.argv[1], Path(sys.argv[2])
    print(*sys.argv[3:])
    DIRECTORY.mkdir(parents=True)
    manifests.begin(DIRECTORY)
    if BEHAVIOUR.startswith("starved"):
        import msgspec

        from harness.record import starvation

        starved = starvation.StarvationPeriod(from_ns=5, until_ns=9, late_s=0.4, waiting=1.0)
        (DIRECTORY / starvation.FILE).write_bytes(msgspec.json.encode(starved) + b"\n")
    match BEHAVIOUR:
        case "starved-once" | "starved-crash" if DIRECTORY.name.endswith("-again"):
            write(Verdict.PASSED)
        case "starved-beside-another" if DIRECTORY.name.endswith("-again"):
            while not (DIRECTORY.parent / "passed-after-a-retry/results.json").exists():
                time.sleep(0.01)
            time.sleep(1)  # the runner now has room for another run
            write(Verdict.PASSED)
        case "passed-after-a-retry":
            while not any(DIRECTORY.parent.glob("*-again")):
                time.sleep(0.01)
            write(Verdict.PASSED)
        case "starved-once" | "starved-always" | "starved-beside-another" | "doubtful":
            write(Verdict.INCONCLUSIVE)
            sys.exit(2)
        case "starved-crash":
            raise RuntimeError("no answer in time")
        case "starved-loss":
            write(Verdict.INCONCLUSIVE, forbidden=1)
            sys.exit(2)
        case "starved-failed":
            write(Verdict.FAILED)
            sys.exit(1)
        case "passed":
            write(Verdict.PASSED)
        case "slow-passed":
            time.sleep(0.3)
            write(Verdict.PASSED)
        case "skipped":
            write(Verdict.INCONCLUSIVE, skipped="kill needs a machine")
            sys.exit(2)
        case "failed":
            write(Verdict.FAILED)
            sys.exit(1)
        case "lossy":
            write(Verdict.FAILED, forbidden=1)
            sys.exit(1)
        case "failed-beside-another":
            while not any(DIRECTORY.parent.glob("*/pid")):
                time.sleep(0.01)
            write(Verdict.FAILED)
            sys.exit(1)
        case "failed-then-crash":
            write(Verdict.FAILED)
            sys.exit(77)
        case "crash":
            raise RuntimeError("the worker fell over")
        case "killed":
            os.kill(os.getpid(), signal.SIGKILL)
        case "liar":
            write(Verdict.PASSED)
            sys.exit(3)
        case "unsaved-error":
            sys.exit(3)
        case "unsaved-violation":
            manifests.claim(DIRECTORY / "history.jsonl").touch()
            sys.exit(1)
        case "garbage":
            (DIRECTORY / "results.json").write_text('{"name": 1}')
        case "hang":
            child = subprocess.Popen(["sleep", "600"])
            (DIRECTORY / "grandchild").write_text(str(child.pid))
            time.sleep(600)
        case _:
            signal.signal(signal.SIGTERM, note)
            if BEHAVIOUR.startswith("done"):
                write(Verdict.PASSED)
            if BEHAVIOUR == "deaf-with-history":
                (DIRECTORY / "history.jsonl").touch()
            write_pid()
            while True:
                signal.pause()
