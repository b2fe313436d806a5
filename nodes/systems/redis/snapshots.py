"""Backs up a Redis or Valkey server with `redis-cli --rdb`, and restores a server from that snapshot.

Unlike BGSAVE, the tool leaves no snapshot among the server's own files, where it could hide a lost write.

A server that starts with `appendonly yes` ignores its snapshot. As the manual's page "Persistence" describes, a
restore therefore starts the server without that directive, and turns it on while the server runs.
"""

import contextlib

from harness.api import NodeError, OperationFailed, Restore, UnsupportedCheck
from harness.api.servers import WAIT_S, until
from harness.tasks import polls
from nodes.systems import file_backups
from nodes.systems.redis.configuration import AOF_WRITTEN
from nodes.systems.redis.server import PROCESS, RedisServer

_POLL_S = 0.05
_NEWER_RELEASE = "Can't handle RDB format version"
"""With mixed versions, the backup may come from a newer release. No server guarantees to read that."""


async def take(server: RedisServer) -> bytes:
    """Return a snapshot that contains all writes that the server has applied so far. Raises NodeError."""
    # The tool acts as a replica, and replicas may share a snapshot that has begun earlier.
    async for _ in polls(every_s=_POLL_S, within_s=WAIT_S):
        if (await server.info("persistence"))["rdb_bgsave_in_progress"] == "0":
            break
    else:
        raise NodeError(f"{server.machine.name} has been saving a snapshot for {WAIT_S:g} s")
    address = ("-h", server.machine.address, "-p", str(server.port))
    cli = server.tool("cli")
    return await file_backups.take(
        server.machine, lambda path: [cli, *address, "--rdb", path], env=_login(server)
    )


async def restore(server: RedisServer, backup: bytes) -> Restore:
    """Put a result of `take` on the blank disk of a stopped server, which can then start as the primary."""
    machine = server.machine
    await server.clone(machine)
    await file_backups.restore(
        machine, backup, lambda path: ["cp", path, server.snapshot_path], rejections=()
    )
    with contextlib.suppress(UnsupportedCheck):
        inspection = await server.check_snapshot()
        if damage := " ".join(inspection.damage[:3]):
            error = NodeError if _NEWER_RELEASE in damage else OperationFailed
            raise error(f"{machine.name}: {inspection.by} rejected the backup: {damage}")
    if server.has_append_only_file:
        await _write_append_only_file(server)
    return Restore(by=f"the snapshot of {server.tool('cli').rpartition('/')[2]} --rdb")


async def _write_append_only_file(server: RedisServer) -> None:
    """Convert the snapshot, using a temporary server that clients cannot reach."""
    socket = f"{server.directory}/socket"

    async def ask(*command: str) -> list[str]:
        result = await server.machine.run([server.tool("cli"), "-s", socket, *command], env=_login(server))
        if result.returncode != 0:
            raise NodeError(f"{server.machine.name}: {result.stderr.decode(errors='replace').strip()}")
        return result.stdout.decode(errors="replace").split()

    async def shows(*fields: str) -> bool:
        return set(fields) <= set(await ask("INFO", "persistence"))

    private = ("--port", "0", "--unixsocket", socket, "--appendonly", "no")
    process = await server.machine.start(PROCESS, [server.program, server.file, *private])
    try:
        await until("the server to load the snapshot", lambda: shows("loading:0"))
        await ask("CONFIG", "SET", "appendonly", "yes")
        await until("the server to write its append-only file", lambda: shows(*AOF_WRITTEN))
    except NodeError:
        await server.kill()
        raise
    await process.stop(grace_s=WAIT_S)


def _login(server: RedisServer) -> dict[str, str]:
    """Return the environment with the tool's password. Valkey's tool also reads this variable."""
    return {"REDISCLI_AUTH": server.password} if server.password else {}
