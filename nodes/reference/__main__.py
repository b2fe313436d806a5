"""Run one node of the reference store: `python -m nodes.reference --help`."""

import gc

gc.disable()  # collections during the imports would free nothing, and take an eighth of the time to start

# ruff: noqa: E402
import asyncio
import json
import os
import sys
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

from nodes.reference.host import ThreadedHost
from nodes.reference.restore import restore_node
from nodes.reference.server import Exit, run_node
from nodes.reference.settings import parser, settings_from
from nodes.reference.wire import PASSWORD_VARIABLE


def main() -> int:
    """Start a node and serve until SIGTERM or SIGINT; return the exit status."""
    options_parser = parser()
    options = options_parser.parse_args()
    try:
        settings = settings_from(vars(options), os.environ.get(PASSWORD_VARIABLE, ""))
    except ValueError as error:
        sys.stderr.write(f"{options_parser.prog}: {error}\n")
        return Exit.USAGE
    directory = Path(options.data)
    if options.resync and directory.exists():
        directory.rename(directory.with_name(f"{directory.name}.before-resync-{time.time_ns()}"))
    gc.freeze()
    gc.set_threshold(20_000, 50, 100)
    gc.enable()
    host = ThreadedHost(_report if options.events else _event_logger(settings.name))
    if options.restore:
        return restore_node(settings, directory, host, Path(options.restore), options.above_epoch)
    return _run(run_node(settings, directory, host))


def _run(coroutine: Coroutine[Any, Any, Exit]) -> Exit:
    try:
        import uvloop
    except ImportError:
        return asyncio.run(coroutine)
    return uvloop.run(coroutine)


def _report(lines: bytes) -> None:
    """Write JSON events to standard output, unbuffered, so that each appears before the action it describes."""
    while lines:
        lines = lines[os.write(1, lines) :]


def _event_logger(name: str) -> Callable[[bytes], None]:

    def log_events(lines: bytes) -> None:
        for line in lines.splitlines():
            event = json.loads(line)
            kind = event.pop("event")
            del event["at"]
            if kind not in ("stored", "applied"):
                details = ", ".join(f"{key} {value}" for key, value in event.items())
                sys.stderr.write(f"{name}: {kind}: {details}\n")

    return log_events


if __name__ == "__main__":
    sys.exit(main())
