"""The command line of the file mirror, which has two file servers (*sides*) and a failover arbiter (*witness*)."""

import argparse
import contextlib
import os
import resource
import signal
import sys
import threading
import traceback
from pathlib import Path
from typing import NoReturn

from nodes.mirror import settings
from nodes.mirror.network import Connection
from nodes.mirror.server import FORCE_S, SideServer, WitnessServer


def main() -> None:
    """Run one command. Exits with 64 for bad input, and with 1 for any other failure."""
    parser = argparse.ArgumentParser(
        "python -m nodes.mirror", description="Mirror an application's data directory between two servers."
    )
    parser.add_argument("file", type=Path, help="the mirror's TOML file")
    parser.add_argument(
        "command",
        choices=("serve", "status", "force"),
        help="serve: run the mirror on this machine; status: show a machine's state; "
        "force: make a file server the primary, even if its copy is stale",
    )
    parser.add_argument("address", help="the IP address of a file server (a side) or of the witness")
    parser.add_argument(
        "--erase-peer",
        action="store_true",
        help="allow `force` on a server with no copy; this erases the other server's files",
    )
    options = parser.parse_args()
    try:
        mirror_settings = settings.read(options.file)
        names = (*mirror_settings.sides, mirror_settings.witness)
        if options.address not in names:
            raise ValueError(f"the file does not list {options.address} (known: {', '.join(names)})")
    except (OSError, ValueError) as error:
        _exit(f"{options.file}: {error}", 64)
    try:
        if options.command == "serve":
            _serve(mirror_settings, options.address)
        address = options.address, mirror_settings.port
        with contextlib.closing(Connection.open(address, mirror_settings.secret, 2 * FORCE_S)) as connection:
            answer = connection.ask({"op": options.command, "erase_peer": options.erase_peer})
    except OSError as error:
        _exit(f"{options.address}: {error}", 1)
    sys.stdout.write(f"{options.address}: {ascii(answer['text'])[1:-1]}\n")


def _serve(mirror_settings: settings.Settings, name: str) -> None:
    """Serve until a signal arrives. There is no clean shutdown, because the mirror tolerates crashes."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(0))
    threading.excepthook = lambda failure: _crash(failure.exc_value)
    # The mirror needs a descriptor for each file that the application has open.
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    mirror_settings.data.mkdir(0o700, parents=True, exist_ok=True)
    if name == mirror_settings.witness:
        WitnessServer(mirror_settings).run()
    else:
        SideServer(mirror_settings, name).run()


def _crash(error: BaseException | None) -> NoReturn:
    _exit(str(error) if isinstance(error, OSError) else "".join(traceback.format_exception(error)), 1)


def _exit(message: str, status: int) -> NoReturn:
    sys.stderr.write(f"{message}\n")
    os._exit(status)


if __name__ == "__main__":
    main()
