"""PostgreSQL whose lock file is empty at each restart.

A power cut at a crash point can leave the same file, but only if Acked attaches its tracer before the restarted
server creates the file. That depends on the speed of the host.
"""

from harness.api import Machine
from nodes.systems.postgresql.system import PostgresSystem


class EmptyLockFileSystem(PostgresSystem):
    async def start(self, machine: Machine) -> None:
        empty = ("-exec", "truncate", "--size=0", "{}", "+")
        await machine.run(["find", machine.directory, "-name", "postmaster.pid", *empty])
        await super().start(machine)
