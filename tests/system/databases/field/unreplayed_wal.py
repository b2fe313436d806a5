"""PostgreSQL whose standby can pause its replay, and a variant whose promotion discards the unreplayed WAL."""

from harness.api.servers import output_of
from nodes.systems.postgresql.system import PostgresSystem

_SEGMENT = 2**20
_OPERATIONS = {"pause_replay": ()}


class PausingSystem(PostgresSystem):
    operations = _OPERATIONS

    async def pause_replay(self, node: str) -> str:
        """Keep reads from showing the WAL that the standby receives."""
        await self._servers[node].admin.execute("SELECT pg_wal_replay_pause()")
        return "paused the replay"


class DiscardingSystem(PausingSystem):
    async def promote(self, node: str, *, force: bool = False) -> None:
        server = self._servers[node]
        await server.detach()
        segment, replayed_bytes = divmod((await server.status()).applied or 0, _SEGMENT)
        path = f"{server.account.home}/data/pg_wal/00000001{segment:016X}"
        await output_of(server.machine, "truncate", f"--size={replayed_bytes}", path)
        await output_of(server.machine, "truncate", f"--size={_SEGMENT}", path)
        await super().promote(node)
