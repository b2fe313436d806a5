"""Keeps nodes down for a fault, and restarts each node when the last such fault heals."""

from harness.api import Killable, Proof, World, database_pids
from harness.text import first_few


class Downtime:
    """The nodes that one fault holds down during one episode (`World.hold`).

    Call `begin`, take the node down, and then call `confirm`. `end` is safe after any of these steps.
    Calling `end` again retries a start that failed.
    """

    def __init__(self) -> None:
        self._held: set[str] = set()
        self._emptied: dict[str, bool] = {}
        self._to_start: set[str] = set()
        self._ended: dict[str, Proof] = {}

    async def begin(self, world: World, name: str) -> None:
        """Hold a node, unless it holds it already; call before anything is broken on it."""
        if name not in self._held:
            await world.hold(name)
            self._held.add(name)

    def confirm(self, name: str, *, emptied: bool = True) -> None:
        """Note that the injection is complete on a node. Without `emptied`, the server may still run there."""
        self._emptied[name] = emptied

    async def end(self, world: World, name: str) -> Proof:
        """Release a node and return the evidence of its restart; raises what the system's `start` raises.

        If another fault still holds the node, it stays down, and the heal counts as done.
        """
        if name in self._to_start:
            await self.begin(world, name)
        if name not in self._held:
            return self._ended.get(name, Proof(what=f"{name} had not been touched", shown=True))
        machine = world.machine(name)
        if name not in self._emptied and isinstance(machine, Killable):
            await machine.kill()  # the injection was cut short: half of the processes may be gone
        again = "" if await database_pids(world.system, machine) else " again"
        if not again and self._emptied.get(name):
            # An adapter's command may have begun just after the fault. It must not pass for the server.
            await database_pids(world.system, machine, kill=True)
            again = " again"
        self._held.discard(name)
        self._to_start.add(name)
        started = await world.release(name)
        self._to_start.discard(name)
        if not started:
            proof = Proof(what=f"{name} released; another fault still keeps it down", shown=True)
        else:
            pids = sorted(await database_pids(world.system, machine))
            what = (
                f"{name} runs{again}, {listing(pids)}" if pids else f"nothing runs on {name} after its start"
            )
            proof = Proof(what=what, shown=bool(pids))
        self._ended[name] = proof
        return proof


async def revive(world: World, name: str, *, on: str = "") -> Proof:
    """Start the system on a node where it has ended by itself; one that runs is left alone."""
    if await database_pids(world.system, world.machine(name)):
        return Proof(what=f"{name} runs", shown=True)
    downtime = Downtime()
    await downtime.begin(world, name)
    downtime.confirm(name)
    proof = await downtime.end(world, name)
    return Proof(what=f"{proof.what}, on {on}", shown=proof.shown) if on else proof


def listing(pids: list[int]) -> str:
    """Format process ids for a proof, at most five of them."""
    return f"{'pids' if len(pids) > 1 else 'pid'} {first_few(pids, 5)}"
