"""Runs the known-bad configurations on real processes, and tabulates the results, for `make -C docs known-bad`.

python -m tests.support.pages.known_bad PAGE DIRECTORY [quiet] [busy] [SYSTEM...]

Each system has one batch in DIRECTORY for a quiet host and one for a busy host. A second call resumes the
unfinished batches.
"""

import contextlib
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from harness.record.batch_result import BATCH_FILE
from harness.scenario.builtin import fault_scenarios
from tests.support.campaigns.known_bad import KnownBadOutcome, KnownBadResult
from tests.support.campaigns.known_bad_configurations import BY_SYSTEM
from tests.support.pages.marked_parts import replace_part

SYSTEMS = {"reference": (5, 3), "redis": (2, 1), "postgresql": (2, 1), "mariadb": (2, 1), "galera": (2, 1)}
"""The number of runs of each known-bad configuration on each of the `HOSTS`."""

HOSTS = {"quiet": 0, "busy": 4}
"""The number of busy loops that compete with the runs for the CPU."""

_BUSY_LOOP = ("setpriv", "--pdeathsig", "KILL", "sh", "-c", "while :; do :; done")


def measure(directory: Path, chosen: Sequence[str]) -> None:
    """Run the unfinished batches of the chosen hosts and systems. By default, all are chosen."""
    if unknown := set(chosen) - {*HOSTS, *SYSTEMS}:
        sys.exit(f"{min(unknown)} is none of {', '.join((*HOSTS, *SYSTEMS))}")
    for host in [each for each in HOSTS if each in chosen] or HOSTS:
        for system in [each for each in SYSTEMS if each in chosen] or SYSTEMS:
            if not _finished(batch := directory / f"{system}-{host}"):
                repeat = SYSTEMS[system][list(HOSTS).index(host)]
                command = [sys.executable, "-m", "tests.support.campaigns.known_bad", "--backend=local"]
                with contextlib.ExitStack() as loops:
                    for _ in range(HOSTS[host]):
                        loops.callback(loops.enter_context(subprocess.Popen(_BUSY_LOOP)).kill)
                    subprocess.call(
                        [*command, f"--system={system}", f"--repeat={repeat}", f"--resume={batch}"]
                    )
            if not _finished(batch):
                sys.exit(f"{batch} did not finish, so the page is left as it was")


def write(page: Path, directory: Path) -> None:
    """Write a row for each known-bad configuration into the page, from the finished batches in the directory."""
    rows = sorted(_rows(directory), key=lambda row: row[0])
    lines = (
        "| Scenario | Configuration | Detected on a quiet host | Detected on a busy host |",
        "| --- " * 4 + "|",
        *(line for _, line in rows),
        "",
    )
    page.write_text(replace_part(page.read_text("utf-8"), "make known-bad", "\n".join(lines)), "utf-8")


def _rows(directory: Path) -> Iterator[tuple[int, str]]:
    for system in SYSTEMS:
        measured = [_finished(directory / f"{system}-{host}") for host in HOSTS]
        for configuration in BY_SYSTEM[system]:
            statistics = " | ".join(
                _figure(test_cases.get((configuration.fault_scenario, str(configuration))))
                for test_cases in measured
            )
            place = list(fault_scenarios.of_system(system)).index(configuration.fault_scenario)
            yield place, f"| `{configuration.fault_scenario}` | {system}: `{configuration}` | {statistics} |"


def _finished(batch: Path) -> dict[tuple[str, str], KnownBadOutcome]:
    """Return a batch's test cases by fault scenario and configuration, or nothing if the batch is unfinished."""
    if not (batch / BATCH_FILE).is_file():
        return {}
    result = msgspec.json.decode((batch / BATCH_FILE).read_bytes(), type=KnownBadResult)
    return {
        (test_case.fault_scenario, test_case.configuration): test_case
        for test_case in result.test_cases
        if not (result.interrupted or result.gaps)
    }


def _figure(test_case: KnownBadOutcome | None) -> str:
    if test_case is None:
        return "not measured"
    others = {"inconclusive": test_case.inconclusive, "**missed**": test_case.missed}
    others["without a verdict"] = test_case.runs - test_case.caught - sum(others.values())
    return ", ".join(
        (
            f"{test_case.caught} of {test_case.runs}",
            *(f"{count} {how}" for how, count in others.items() if count),
        )
    )


if __name__ == "__main__":
    measure(Path(sys.argv[2]), sys.argv[3:])
    write(Path(sys.argv[1]), Path(sys.argv[2]))
