"""Runs `acked verify` for `make verify`, and adds the options that a restricted host needs.

`acked verify` itself never changes the backend, and by default does not pass if a test case was skipped.
"""

import os
import sys

from harness.files import Scratch
from nodes.backends.local.backend import LocalBackend


def fallback_options(given: set[str]) -> tuple[list[str], str]:
    """Return the options to add to those that the user has `given`, and the line that explains them."""
    if given & {"--backend", "--node", "--nodes-file", "--help"}:
        return [], ""
    with Scratch() as directory:
        failed = [check for check in LocalBackend.probe_host(directory) if not check.ok]
    needed = [check.detail for check in failed if check.needed]
    if needed and "--system" not in given:
        return ["--backend=sim"], f"The matrix runs on simulated machines, because {'; '.join(needed)}\n"
    if failed and not needed:
        what, why = " or ".join(check.what for check in failed), failed[0].detail
        return ["--allow-skipped"], f"The verdict excludes the test cases that need {what}, because {why}\n"
    return [], ""


added, line = fallback_options({each.partition("=")[0] for each in sys.argv[1:]})
sys.stderr.write(line)
os.execl(sys.executable, sys.executable, "-m", "harness", "verify", *added, *sys.argv[1:])  # noqa: S606
