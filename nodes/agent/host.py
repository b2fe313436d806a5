"""The service of a remote host: creates the machine of one run there, with its firewall and its injectors."""

import asyncio
import os
import secrets
import shutil
import stat
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, TypedDict

from harness.errors import NodeError
from nodes.agent import cgroup, discovery
from nodes.agent.firewall import Firewall
from nodes.agent.injectors import Injectors
from nodes.agent.ports import PortWatch
from nodes.agent.service import MachineService, missing_abilities
from nodes.injectors import clock
from nodes.injectors.mapped_disk import MappedDisk
from nodes.linux import kernel, probe, user_folders
from nodes.linux.disk import DataDisk, DirectoryDisk, Ext4Disk, why_no_ext4
from nodes.linux.processes import Emit

OUTAGE_MARKER = "outage"
"""A file that tells the next agent to keep the machine, because the host lost power during a run."""


class HostFacts(TypedDict):
    """A random name of the agent, the host's IP addresses, and the boot id of its kernel."""

    identity: str
    addresses: list[str]
    kernel: str


class MachineSpec(TypedDict):
    """The machine that the harness asks for.

    `everyone` has all addresses of the cluster and its clients. `clients` is the clients' address as this host
    sees it. `device` is the block device for a disk that can fail, or `mapped_disk.LOOP`. If it is empty, the disk
    is a plain file. `ports` are the TCP ports that the system declares.
    """

    name: str
    address: str
    probe_port: int
    ports: dict[str, int]
    everyone: list[str]
    clients: str
    device: str
    disk_mb: int
    log_limit_mb: int


class MachineFacts(TypedDict):
    """The folders of a new machine, the abilities that it lacks, and why strangers can connect (or empty)."""

    directory: str
    software: str
    missing: dict[str, str]
    exposed: str


class HostService:
    """Everything that the harness can call on a remote host. All files go below the agent's `folder`.

    `machine`, `ports` and `injectors` exist after `create`.
    """

    machine: MachineService
    ports: PortWatch
    injectors: Injectors

    def __init__(self, folder: Path, emit: Emit) -> None:
        self.firewall = Firewall()
        self._folder = folder
        self._emit = emit
        self._cgroup = cgroup.join(folder) if os.geteuid() == 0 else None
        self._listener: asyncio.Server | None = None
        self._watching: asyncio.Task[None] | None = None
        self._boot_id = clock.boot_id()
        self._identity = secrets.token_hex(8)

    async def facts(self, probe_port: int) -> HostFacts:
        """Start to answer probes, and describe this host."""
        await self._listen(probe_port)
        addresses = await discovery.host_addresses()
        return {"identity": self._identity, "addresses": addresses, "kernel": self._boot_id}

    async def clock(self) -> tuple[int, str]:
        """Return the monotonic clock in ns, and the boot id that it belongs to."""
        return time.monotonic_ns(), self._boot_id

    async def locate(self, identity: str, addresses: Sequence[str], port: int) -> Mapping[str, str]:
        """Look for another host from here (`nodes.agent.discovery.locate`)."""
        return await discovery.locate(identity, addresses, port)

    async def reach(self, address: str, port: int, *, timeout_s: float) -> bool:
        """Return whether an address answers a probe from here."""
        return await probe.connects(address, port, timeout_s=timeout_s)

    async def create(self, spec: MachineSpec, *, blank: bool) -> MachineFacts:
        """Set up the firewall and boot the machine, with a `blank` disk or with the one from before an outage."""
        await self._listen(spec["probe_port"])
        disk, missing = self._choose_disk(spec["device"], spec["disk_mb"])
        firewall = self.firewall
        for path in list(firewall.management):  # the harness may reconnect from the clients' address
            await firewall.spare(path._replace(address=spec["clients"]))
        await firewall.up(spec["probe_port"], spec["everyone"])
        if firewall.why_down:
            missing["Switch"] = firewall.why_down
            missing.setdefault("PowerControl", firewall.why_down)
        software = self._folder / "software"
        software.mkdir(parents=True, exist_ok=True)
        self.machine = MachineService(
            spec["name"],
            disk,
            None if firewall.why_down else firewall,
            limit_output(self._emit, spec["log_limit_mb"]),
            namespaces=() if os.geteuid() == 0 else ("--user", "--map-root-user"),
            mounts=[user_folders.mount_script(software, user_folders.SOFTWARE_POINT)],
        )
        self.injectors = Injectors(self.machine, self._folder, firewall.management)
        self.ports = PortWatch(
            f"{spec['name']} ({spec['address']})", spec["ports"], self.machine.hardware.pids
        )
        await self.ports.check()
        exposed = await firewall.reject_strangers(self._cgroup, spec["ports"].values())
        watch = self.ports.watch(lambda text: self._emit({"event": "stranger", "text": text}))
        self._watching = asyncio.create_task(watch)
        missing |= await self.injectors.prepare(spec["address"], spec["everyone"])
        await (self.machine.hardware.install() if blank else self.machine.hardware.switch_on())
        reachable = str(software) if user_folders.why_not() else user_folders.SOFTWARE_POINT
        return MachineFacts(
            directory=str(disk.directory), software=reachable, missing=missing, exposed=exposed
        )

    async def upload(self, name: str, chunk: bytes) -> None:
        """Append to a temporary file of the host."""
        with self._upload_path(name).open("ab") as file:
            file.write(chunk)

    async def put_upload(self, name: str, remote: str, mode: int) -> None:
        """Copy an uploaded file to the machine."""
        path = self._upload_path(name)
        path.touch()
        path.chmod(stat.S_IMODE(mode))
        await self.machine.files.put(str(path), remote)

    async def remove_upload(self, name: str) -> None:
        """Delete an uploaded file, if it exists."""
        self._upload_path(name).unlink(missing_ok=True)

    async def expect_outage(self) -> None:
        """Prepare for a power cut of the host, after which another agent takes over the machine.

        This also flushes the software that the system has unpacked. The machine's disk is another file system and
        is not flushed. The processes stop last, or the cut would take their reports of writes that they answered.
        """
        (self._folder / OUTAGE_MARKER).touch()
        with kernel.opened(self._folder) as fd:
            await asyncio.to_thread(kernel.flush_file_system, fd)
        await self.machine.processes.freeze()

    async def close(self) -> None:
        """End all processes and heal all faults."""
        if self._listener is not None:
            self._listener.close()
        if self._watching is not None:
            self._watching.cancel()
        if hasattr(self, "machine"):
            await self.machine.processes.resume()
            await self.machine.cut_power()
            await asyncio.to_thread(self.injectors.close)
        if not self.firewall.why_down:
            await self.firewall.down()

    def _choose_disk(self, device: str, size_mb: int) -> tuple[DataDisk, dict[str, str]]:
        folder = self._folder / "machine"
        if device and os.geteuid() == 0:
            return MappedDisk(folder, device, size_mb), missing_abilities(None)
        # Checked now, because running out of space later would look like a disk fault.
        if (free_bytes := shutil.disk_usage(self._folder).free) < size_mb << 20:
            raise NodeError(
                f"{self._folder} has {free_bytes >> 20} MiB free, and {size_mb} MiB are needed: "
                "free some, or name another `directory`"
            )
        why = why_no_ext4(self._folder)
        return DirectoryDisk(folder) if why else Ext4Disk(folder, size_mb), missing_abilities(why)

    async def _listen(self, port: int) -> None:
        try:
            self._listener = self._listener or await discovery.listen(self._identity, port)
        except OSError as error:
            raise NodeError(f"can't listen for probes on port {port}: {error.strerror}") from error

    def _upload_path(self, name: str) -> Path:
        if not name.isalnum():
            raise NodeError(f"{name!r} is not a valid name for an upload")
        return self._folder / f"upload-{name}"


def limit_output(emit: Emit, limit_mb: int) -> Emit:
    """Wrap `emit` so that each output stream stops with the chunk that passes the limit.

    The harness would not keep more, and output that can't be sent yet stays in this host's memory.
    """
    sent = Counter[tuple[int, int]]()

    def limited(event: dict[str, Any]) -> None:
        if event.get("data"):
            stream = event["process"], event["stream"]
            if sent[stream] > limit_mb << 20:
                return
            sent[stream] += len(event["data"])
        emit(event)

    return limited
