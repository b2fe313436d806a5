"""The life of a node's process: recover from the disk, serve, and log why the node stopped."""

import enum
import json
from pathlib import Path

from nodes.reference.files import CorruptDiskError
from nodes.reference.host import StoreHost
from nodes.reference.server import Server
from nodes.reference.settings import NodeSettings
from nodes.reference.storage import FatalError, Storage


class Exit(enum.IntEnum):
    """The exit statuses of a node, as in sysexits.h."""

    STOPPED = 0
    USAGE = 64
    DAMAGED = 65
    ADDRESS = 69
    DISK = 74
    IN_USE = 75


async def run_node(settings: NodeSettings, folder: Path, host: StoreHost) -> Exit:
    """Run a node until it fails or has shut down, and return the exit status."""

    def ended(status: Exit, why: str) -> Exit:
        host.log(f"{settings.name}: {why}")
        return status

    try:
        storage = Storage(folder, settings, files=host.files, identity=host.new_identity())
    except CorruptDiskError as error:
        event = {"event": "damaged", "at": host.now_ns(), "reason": str(error)}
        host.report(json.dumps(event).encode() + b"\n")
        return ended(Exit.DAMAGED, f"{error}; see --resync")
    except BlockingIOError:
        return ended(Exit.IN_USE, f"another process uses {folder}")
    except OSError as error:
        return ended(Exit.DISK, f"{folder} can't be used: {error}")
    me = settings.members[settings.names.index(settings.name)]
    try:
        server = Server(settings, storage, host=host)
        host.on_terminate(server.shut_down)
        await server.run(me.host, me.port)
    except FatalError as error:
        return ended(Exit.DISK, str(error))
    except OSError as error:
        return ended(Exit.ADDRESS, f"can't listen: {error}")
    return Exit.STOPPED
