"""Runs the commands of one commit in a scratch directory, and measures them."""

import itertools
import json
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import click

from tests.support.compare.commits import Commit

# A process inherits the peak memory of its parent, so a small one must start the command.
_MEASURE = """
import os, sys, time
began = time.monotonic()
_, status, usage = os.wait4(os.posix_spawn(sys.argv[1], sys.argv[1:], os.environ), 0)
print("\\n", time.monotonic() - began, usage.ru_maxrss, os.waitstatus_to_exitcode(status))
"""


class Cost(NamedTuple):
    """The elapsed time and the peak memory of one measurement."""

    seconds: float
    megabytes: float

    def over(self, other: Cost) -> tuple[float, float]:
        """Return the ratios of the time and of the memory."""
        return self.seconds / other.seconds, self.megabytes / other.megabytes


class WrongExitCode(click.ClickException):
    """A command has not had the expected result, for example because an older commit lacks it."""

    exit_code = 3


class Workspace:
    """Each commit writes its own inputs, because an older one cannot read the records of a newer one."""

    def __init__(self, commit: Commit, directory: Path, seed: int) -> None:
        self.directory = directory
        self.seed = seed
        self._commit = commit
        self._numbers = itertools.count()
        directory.mkdir()

    def new_path(self, suffix: str = "") -> Path:
        """Return a path that does not exist yet."""
        return self.directory / f"{next(self._numbers)}{suffix}"

    def save(self, document: Mapping[str, Any]) -> Path:
        """Write a scenario or a plan, and return its path."""
        path = self.new_path(".yaml")
        path.write_text(json.dumps(document))
        return path

    def acked(self, *arguments: object, code: int = 0) -> Cost:
        """Run a command of Acked. A wrong result must not count as a fast one, so it must exit with `code`."""
        return self.python("-m", "harness", *arguments, code=code)

    def python(self, *arguments: object, code: int = 0) -> Cost:
        """Run the commit's interpreter, as `acked` does."""
        words = list(map(str, arguments))
        argv = [sys.executable, "-S", "-c", _MEASURE, self._commit.directory / "venv/bin/python", *words]
        environment = os.environ | {"PYTHONPATH": ""}
        done = subprocess.run(
            argv, cwd=self.directory, env=environment, capture_output=True, text=True, check=True
        )
        output, seconds, kilobytes, status = f"-{done.stdout}".rsplit(maxsplit=3)
        if int(status) != code:
            details = f"{output[-2000:]}\n{done.stderr[-2000:]}"
            raise WrongExitCode(
                f"{self._commit.name}: python {' '.join(words)} exited with {status}:\n{details}"
            )
        return Cost(float(seconds), int(kilobytes) * 1024 / 1e6)
