"""A cluster of local machines, and the bridge that connects them."""

import json
import shutil
import subprocess
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from harness import files, interpreter, ownership
from harness.api.controls import Clocks, OwnKernel
from harness.api.disks import DetachableDisk, FaultyDisk, WriteCache
from harness.api.machine import CLIENTS, Check, ClusterConfig
from harness.api.network import Cloggable, ResetsConnections, TrafficShaper
from harness.draws import Draws, derive
from harness.errors import HarnessError, MissingError, UsageError
from harness.scratch import Scratch
from harness.tasks import together
from nodes.agent.service import missing_abilities
from nodes.linux.disk import DirectoryDisk, Ext4Disk, why_no_ext4
from nodes.linux.probe import connects
from nodes.linux.programs import feed, find
from nodes.local import enter, network
from nodes.local.machine import LocalMachine
from nodes.local.switch import PROBE_PORT, BridgeSwitch

ELSEWHERE: Mapping[str, str] = {
    ability.__name__: f"{why}: use machines: {kind}"
    for kind, ability, why in (
        ("sim", TrafficShaper, "the network of local machines can't delay or lose packets"),
        ("sim", Cloggable, "the network of local machines can't hold packets back"),
        ("sim", ResetsConnections, "the network of local machines can't reset connections"),
        ("sim", FaultyDisk, "the disks of local machines can't be made to fail"),
        ("sim", Clocks, "local machines share the host's clocks"),
        ("vagrant", DetachableDisk, "the disks of local machines can't be detached"),
        ("vagrant", WriteCache, "the disks of local machines have no write cache"),
        ("vagrant", OwnKernel, "local machines share the host's kernel"),
    )
}
"""The abilities that only other kinds of machines have, and why."""

_NEEDED = ("ip", "nft", "unshare", "mount")
_HIDDEN = [Path("/", folder) for folder in ("run", "dev/shm", "proc")]
"""Each machine has its own mounts here, which would hide a run's folder."""
_SELF_CHECK_S = 60.0


class LocalCluster(BridgeSwitch):
    """Machines in namespaces, on one bridge with the clients (`harness.api.machine.Cluster` and `Switch`).

    Call `LocalCluster.enter()` first. With root, each machine has an ext4 file system and can lose power. Without
    root, the disks are plain folders, and `missing` says so. A process can have only one cluster up at a time.
    """

    kind = "local"
    enter = staticmethod(enter.enter)

    def __init__(self, config: ClusterConfig) -> None:
        if not enter.entered():
            raise HarnessError("LocalCluster.enter() must be called before a cluster is made")
        if len(config.names) > network.MAX_MACHINES or CLIENTS in config.names:
            raise UsageError(f"a cluster has up to {network.MAX_MACHINES} machines, none called {CLIENTS!r}")
        self.refuse_folder(config.folder)
        super().__init__(network.ports(config.names))
        self._ip = config.ip
        self._data = config.folder.resolve() / "machines"
        self._undo = AsyncExitStack()
        with files.storing(self._data):
            for name in (*config.names, "trial"):
                ownership.claim(self._data / name, contents=True)
        no_ext4 = why_no_ext4(self._data)
        self.missing = {**ELSEWHERE, **missing_abilities(no_ext4)}
        self.machines: dict[str, LocalMachine] = {}
        for name in config.names:
            folder, draws = self._data / name, Draws(derive(config.seed, "power", name))
            disk = DirectoryDisk(folder) if no_ext4 else Ext4Disk(folder, draws)
            self.machines[name] = LocalMachine(name, config, disk, self._ports)

    @staticmethod
    def refuse_folder(folder: Path) -> None:
        if any(folder.resolve().is_relative_to(hidden) for hidden in _HIDDEN):
            raise UsageError(f"{folder} can't be seen on the machines: choose a folder for results elsewhere")

    @staticmethod
    def probe_host() -> list[Check]:
        """Look for the programs, and then try two machines in another process. Takes about a second."""
        checks = [_check_program(program) for program in (*_NEEDED, "mkfs.ext4")]
        if not all(check.ok for check in checks if check.what in _NEEDED):
            return [*checks, Check("machines", False, "not tried: install the missing programs first")]
        with Scratch() as folder:
            return [*checks, *_self_check(folder)]

    async def up(self) -> None:
        """Start all machines in parallel; five take about 0.2 s. Raises MissingError or NodeError."""
        for program in _NEEDED:
            find(program)
        versions, machines = network.ip_versions(), self.machines.values()
        if self._ip not in versions:
            raise MissingError("this kernel has IPv6 switched off (ipv6.disable): use ip: 4, or enable IPv6")
        self._undo.callback(self._remove_disks)
        self._undo.push_async_callback(network.delete_interface, network.BRIDGE)
        await feed(network.bridge_batch(self._ports.values(), versions=versions), "ip", "-batch", "-")
        self._undo.push_async_callback(self._delete_table)
        await self._create_table()
        self._undo.push_async_callback(lambda: together(machine.cut_power() for machine in machines))
        await together(machine.service.hardware.install() for machine in machines)

    async def down(self) -> None:
        await self._undo.aclose()

    def _remove_disks(self) -> None:
        for name in self.machines:
            shutil.rmtree(self._data / name, ignore_errors=True)
        with suppress(OSError):  # the user may have put a file beside the disks
            self._data.rmdir()

    async def reach(self, source: str, target: str, *, timeout_s: float = 0.5) -> bool:
        boot = None
        if source != CLIENTS and (boot := self.machines[source].service.hardware.boot) is None:
            return False
        address = self._ports[target].address(self._ip)
        return await connects(address, PROBE_PORT, netns=boot.network if boot else None, timeout_s=timeout_s)


def _check_program(program: str) -> Check:
    try:
        return Check(program, True, find(program))
    except MissingError as error:
        return Check(program, False, str(error))


def _self_check(folder: Path) -> list[Check]:
    argv = interpreter.command("-m", "nodes.local.self_check", str(folder))
    try:
        done = subprocess.run(argv, capture_output=True, check=False, text=True, timeout=_SELF_CHECK_S)
    except subprocess.TimeoutExpired:
        return [Check("machines", False, f"two machines did not start and stop within {_SELF_CHECK_S:g} s")]
    if done.returncode != 0:
        return [Check("machines", False, done.stderr.strip())]
    return [Check(*check) for check in json.loads(done.stdout)]
