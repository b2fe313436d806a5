"""Switches a machine on and off. A machine consists of Linux namespaces, a disk mount and a network connection."""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Protocol

from harness.errors import DirectoryError, NodeError
from harness.tasks import run_to_completion
from nodes.agent.linux import files, procfs
from nodes.agent.linux.boot import Boot, Launch, run_setup, start_init
from nodes.agent.linux.disk import DataDisk, WatchingDisk
from nodes.agent.linux.programs import last_line

_MOUNTS = ("mount -t proc proc /proc", "mount -t tmpfs -o mode=1777 tmpfs /dev/shm")


class Cable(Protocol):
    """Connects a machine to the cluster's network."""

    async def plug(self, boot: Boot) -> None:
        """Connect a machine that has just booted."""

    async def pull(self) -> None:
        """Drop all traffic from now on. This may be called more than once, and before `plug`."""

    async def remove(self) -> None:
        """Ensure that connections from before a power cut can never send anything again. Idempotent."""


class Hardware:
    """A machine that can be switched on and off. It starts off, with an unformatted disk.

    Every machine has its own mounts, IPC objects, process ids, /proc and /dev/shm. `launch` creates these
    namespaces, and `mounts` lists shell commands to run at each boot. If the machine's PID 1 exits
    unexpectedly, the machine counts as off, and `on_loss` is called with the last line that PID 1 printed.

    Changes of state run one at a time, and finish even if the caller is cancelled. Only an error can leave the
    machine partly started, and both `switch_off` and `switch_on` recover from that state.
    """

    def __init__(
        self,
        name: str,
        disk: DataDisk,
        cable: Cable | None,
        *,
        launch: Launch,
        mounts: Sequence[str],
        on_loss: Callable[[str], None],
    ) -> None:
        self.name = name
        self.on_boot: Callable[[Boot], Awaitable[None]] | None = None
        """Awaited at the end of each boot, before any process of the system starts."""
        self._on_loss = on_loss
        self._disk = disk
        self._cable = cable
        self._launch = launch
        self._mounts = (*_MOUNTS, *mounts)
        self._log = disk.directory.with_name("init.log")
        self._boot: Boot | None = None
        self._on = False
        self._installing = False
        """Whether the machine must be switched on once its disk has been formatted."""
        self._watch: asyncio.Task[None] | None = None
        self._switching = asyncio.Lock()

    @property
    def boot(self) -> Boot | None:
        """A handle to the running machine, valid until it is switched off. None if the machine is off."""
        return self._boot if self._on and self._boot is not None and self._boot.running else None

    def powered_boot(self) -> Boot:
        """Return the current boot; raises NodeError if the machine is off."""
        if self.boot is None:
            raise self._boot.off_error() if self._boot else NodeError(f"{self.name} has no power")
        return self.boot

    def pids(self) -> Collection[int]:
        """Return the ids of the machine's processes. This also works while the machine is being switched off."""
        boot = self._boot
        return () if boot is None else procfs.live_processes(boot.pid_namespace, init=boot.pid).keys()

    async def install(self) -> None:
        """Switch the machine off, format its disk, and switch it on."""
        await self._change(self._install)

    async def replace_disk(self) -> None:
        """Format the disk, and restart the machine if it was on. After an error, call this again to finish."""
        await self._change(self._replace_disk)

    async def switch_on(self) -> None:
        """Boot the machine from its disk, unless it is on; raises NodeError."""
        await self._change(self._switch_on)

    async def switch_off(self) -> None:
        """Cut the power if the machine is on, and wait until the kernel has released the machine's resources.

        The network is disconnected only after the processes are paused and the disk has dropped its unflushed
        data. Otherwise the processes would have time to flush their last writes, and no data would be lost.
        """
        await self._change(self._stay_off)

    async def _change(self, change: Callable[[], Awaitable[None]]) -> None:
        async def locked() -> None:
            async with self._switching:
                await change()

        await run_to_completion(locked())

    async def _stay_off(self) -> None:
        self._installing = False
        await self._switch_off()

    async def _install(self) -> None:
        self._installing = True
        await self._replace_disk()

    async def _replace_disk(self) -> None:
        self._installing |= self.boot is not None
        await self._switch_off()
        try:
            await asyncio.to_thread(self._disk.format)
        except OSError as error:
            raise DirectoryError(f"no disk for {self.name}: {error}") from error
        if self._installing:
            await self._switch_on()
            self._installing = False

    async def _switch_on(self) -> None:
        if self.boot is not None:
            return
        await self._switch_off()  # clean up after a failed boot
        home = self._disk.directory
        boot = await start_init(self.name, launch=self._launch, home=home, log=self._log)
        self._boot = boot
        script = "\n".join([*self._mounts, self._disk.mount_script(), files.mount_script(home)])
        await run_setup(boot, "/bin/sh", "-e", "-c", script, failure="did not boot")
        if isinstance(self._disk, WatchingDisk):
            await asyncio.to_thread(self._disk.watch, boot.pid)
        if self._cable:
            await self._cable.plug(boot)
        if self.on_boot:
            await self.on_boot(boot)
        self._on = True
        self._watch = asyncio.create_task(self._report_loss(boot))

    async def _report_loss(self, boot: Boot) -> None:
        await boot.wait()
        if not boot.ending:
            line = last_line(self._log.read_bytes())
            self._on_loss("" if line.startswith("unshare: ") else line)

    async def _switch_off(self) -> None:
        boot = self._boot
        cable = self._cable
        failure = None
        if boot is None:
            return
        self._on = False
        try:
            # Pause the processes first, because in a real power cut they would not live to see disk errors.
            await boot.signal(-1, signal.SIGSTOP)
        except NodeError:
            # The processes could not be paused, so disconnect them before they can report disk errors to peers.
            if cable:
                await cable.pull()
        try:
            if boot.running:
                procfs.stop_threads(self.pids())
                await asyncio.to_thread(self._disk.lose_power, boot.root)
        except OSError as error:
            failure = error if boot.running else None
        if cable:
            await cable.pull()
        await boot.end()
        if cable:
            await cable.remove()
        await self._disk.wait_until_released()
        os.close(boot.network)
        self._boot = None
        if self._watch is not None:
            await self._watch
            self._watch = None
        if failure is not None:
            raise NodeError(f"{self.name} is off, but its disk did not lose power: {failure}") from failure
