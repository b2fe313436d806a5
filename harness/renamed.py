"""The names that users typed in release 0.3, and their replacements.

The old names are not accepted. These tables let an error message name the replacement.
"""

OPTIONS = {
    "--case": "--scenario",
    "--failure": "--scenario",
    "--folder": "--directory",
    "--machines": "--backend",
    "--night": "--name",
}

NAMES = {
    "cases": "scenarios",
    "cells": "test_cases",
    "drawn": "generated",
    "failures": "scenarios",
    "flush-hold": "flush-stall",
    "folder": "directory",
    "holds": "passed",
    "machines": "backend",
    "nights": "nightly_runs",
    "primary-cut-off": "primary-isolated",
    "primary-lost": "primary-destroyed",
    "promise": "guarantee",
    "struck": "took-effect",
    "textbook": "examples",
    "timers": "timeouts",
    "violated": "failed",
}
"""The renamed YAML fields and values, and the renamed values of command-line options."""

REMOVED = {
    "--every-crash": "`acked fuzz` without it",
    "--merge": "one nightly plan for each host",
    "--shard": "one nightly plan for each host",
    "calibrate": "`acked run NAME` for a known issue",
    "prune": "--max-size, or `keep` in a nightly plan",
    "report": "`acked check`",
    "selftest": "`make test-planted-bugs`",
    "site": "the index.html that `acked nightly` writes",
}
"""The removed options and commands, and what to use instead."""

REMOVED_FAULTS = {
    "cache-loss": "power-cut",
    "disk-detached": "flush-error",
    "kernel-panic": "power-cut",
    "lost-flush": "lying-flush",
    "lost-write": "lying-flush",
    "misdirected-write": "bit-rot",
}
"""The removed faults, and the most similar fault that remains."""
