"""Adapters of PostgreSQL whose WAL archive fails in some way. A scenario names one as `FILE.py:CLASS`."""

import gzip

from msgspec.structs import replace

from nodes.systems.postgresql.archive import WalArchive
from nodes.systems.postgresql.system import PostgresSystem


class DamagedArchive(WalArchive):
    """Damages one segment after it has been archived. `index` counts the segments that a restore needs."""

    def __init__(self, index, content):
        super().__init__()
        self._index = index
        self._content = content

    def plan_recovery(self, backup_end):
        plan = super().plan_recovery(backup_end)
        files = dict(plan.files)
        name = sorted(name for name in files if "." not in name)[self._index]
        del files[name]
        if self._content is not None:
            files[name] = gzip.compress(self._content)
        return replace(plan, files=files)


def with_damage(index, content):
    class Damaged(PostgresSystem):
        def __init__(self, config):
            super().__init__(config)
            self._archive = DamagedArchive(index, content)

    return Damaged


SecondMissing = with_damage(1, None)
SecondEmpty = with_damage(1, b"")
LastMissing = with_damage(-1, None)
LastEmpty = with_damage(-1, b"")
LastZeroed = with_damage(-1, bytes(2**20))


class FirstPrimaryFallsBehind(PostgresSystem):
    """The `archive_command` of n1 hangs after a backup of n1, as it would if the archive were unreachable."""

    async def take_backup(self, node):
        backup = await super().take_backup(node)
        self._collectors[0].cancel()
        await self._servers[node].maintain("SELECT pg_switch_wal()")
        return backup
