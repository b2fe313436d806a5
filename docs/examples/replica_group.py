"""The outline of an adapter in which `ReplicaGroup` performs the failover.

Add the other required members of `System`, and leave the contract's `failover` automatic. In `status`, fill the
fields `epoch`, `counts` and `joining` from the group's methods `epoch_of`, `caught_up` and `joining`. On the
primary, set `note` to `problems()`. The argument `primary` is the primary's `Machine`.
"""

from harness import api


class MyServer:
    def __init__(self, machine):
        self.machine = machine

    async def has_data(self): ...  # can the server start from this disk?
    async def start(self, primary): ...  # return `await machine.start(...)`
    async def kill(self): ...  # `await machine.find_processes(name, kill=True)`
    async def clone(self, primary): ...  # the server is stopped: copy the primary's data
    async def position(self): ...  # the end of the received log, as a number
    async def detach(self): ...  # stop receiving from the old primary
    async def promote(self): ...  # accept writes
    async def follow(self, primary): ...  # replicate


class MySystem(api.System, api.ManualFailover, api.LogComparison):
    timeouts = (api.Timeout("failure detection", 2),)  # and those of your server
    _group = None

    async def setup(self, cluster):
        self._group = api.ReplicaGroup(
            map(MyServer, self.machines.values()), self.contract(), on_repair=self.report_repair
        )

    async def start(self, machine):
        await self._group.start(machine.name)

    async def form(self):
        await self._group.form()

    async def route(self, turn, current):
        return self._group.primary

    async def promote(self, node, *, force=False):
        await self._group.promote(node)

    async def compare(self, one, other):
        return await self._group.compare(one, other)

    async def disconnect(self):
        if self._group:
            await self._group.disconnect()
