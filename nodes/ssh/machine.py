"""An SSH machine: the agent's service over a channel, plus uploads and the host's clocks."""

import os
import secrets
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from harness.api.controls import ClockReading
from harness.api.machine import ClusterConfig, OnLine
from harness.errors import HarnessError, NodeError
from nodes.agent.host import MachineFacts, MachineSpec
from nodes.injectors.clock import MAX_PPM
from nodes.linux.files import CHUNK_BYTES
from nodes.machine import AgentMachine
from nodes.processes import ProcessHandle, ProcessTable
from nodes.ssh.channel import AgentChannel


class SshMachine(AgentMachine):
    """A machine on a remote host (also `OwnFiles` and `Clocks`).

    Its processes have their own PID namespace, mounts and /dev/shm, and share everything else with the host. A
    power cut ends the processes, drops unflushed data and silences the machine, while the host keeps running.
    """

    software = ""

    def __init__(self, config: ClusterConfig, channel: AgentChannel, processes: ProcessTable, python: str):
        super().__init__(config, channel.host.machine, processes)
        self.channel = channel
        self.host = channel.host
        self.python = python
        self._drifts: dict[str, int] = {}

    async def create(self, spec: MachineSpec, *, blank: bool = True) -> MachineFacts:
        """Create the machine on its host and boot it."""
        facts = await self.host.create(spec, blank=blank)
        self.address, self.directory, self.software = spec["address"], facts["directory"], facts["software"]
        return facts

    async def start(
        self,
        name: str,
        argv: Sequence[str],
        *,
        env: Mapping[str, str] | None = None,
        on_line: OnLine | None = None,
    ) -> ProcessHandle:
        await self.host.ports.check()
        return await super().start(name, argv, env=env, on_line=on_line)

    async def put(self, local: Path, remote: str) -> None:
        upload = secrets.token_hex(8)
        try:
            with local.open("rb") as file:
                while chunk := file.read(CHUNK_BYTES):
                    await self.host.upload(upload, chunk)
                async with self._without_holds():
                    await self.host.put_upload(upload, remote, os.fstat(file.fileno()).st_mode)
        except OSError as error:
            raise HarnessError(f"{local}: can't be read: {error.strerror or error}") from error
        except NodeError:
            with suppress(NodeError):  # the machine is gone, as the first error says
                await self.host.remove_upload(upload)
            raise
        await self.host.remove_upload(upload)

    async def set_drift(self, key: str, ppm: int) -> None:
        drifts = {**self._drifts, key: ppm}
        if abs(total := sum(drifts.values())) > MAX_PPM:
            raise NodeError(f"{self.name}: its kernel allows a clock drift of {MAX_PPM} ppm, not {total}")
        await self.host.injectors.drift_clocks(total)
        self._drifts = drifts

    async def jump_clock(self, by_ns: int) -> None:
        await self.host.injectors.jump_clock(by_ns)

    async def read_clocks(self) -> ClockReading:
        return ClockReading(**await self.host.injectors.read_clocks())
