"""Creates, resets and removes a cluster of virtual machines."""

import asyncio
import fcntl
import os
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import yaml

from harness import files
from harness.api.backend import Host, Hosts
from harness.errors import NodeError, UsageError
from harness.tasks import together
from nodes.agent.injectors.mapped_disk import LOOP
from nodes.backends.vagrant import command, settings, vagrant_cli
from nodes.backends.vagrant.hypervisor import PrivateHypervisor
from nodes.backends.vagrant.power import Libvirt, Power
from nodes.backends.vagrant.settings import Provider, VagrantSettings
from nodes.backends.vagrant.vagrant_cli import OnProgress, Vagrant, VagrantHost

_RESERVED = "ACKED_VAGRANT_RESERVED"
"""This environment variable tells child processes that their parent already holds the cluster's lock."""
_BOOT_S = 600.0
"""The boot timeout. An emulated machine may take minutes to boot on a busy host."""
_PATIENCE_S = 120.0
"""If Acked's helper process on a machine cannot reach the harness for this long, it heals all faults and exits."""
_TRY_S = 60.0
_BETWEEN_TRIES_S = 0.5
_TAIL_LINES = 15
_NODES_FILE = "nodes.yaml"
_NODES_FILE_HEAD = """\
# Lists the virtual machines of `acked cluster up --vagrant`, so that they can be used as SSH hosts:
# acked run SCENARIO --nodes-file nodes.yaml
"""


class VirtualMachines:
    """A cluster of virtual machines, with all its files in `directory`."""

    def __init__(self, config: VagrantSettings, directory: Path) -> None:
        self.settings = config
        self.directory = directory
        self.private = PrivateHypervisor(directory / "hypervisor") if config.private else None
        self.vagrant = Vagrant(config, directory, self.inside)
        self.power: Power = Libvirt(self.inside) if config.provider is Provider.LIBVIRT else self.vagrant
        self.ssh_config = directory / "ssh-config"
        self.known_hosts = directory / "known_hosts"

    def inside(self) -> Sequence[str]:
        """Return the command prefix for a program that must reach the hypervisor or the machines."""
        return self.private.inside() if self.private else ()

    @property
    def hosts(self) -> Hosts:
        device = settings.DATA_DISK if self.settings.data_disk else LOOP
        return Hosts(
            hosts=tuple(
                Host(host=name, address=settings.address(number), sudo=True, device=device)
                for number, name in enumerate(self.settings.names, start=1)
            ),
            known_hosts=str(self.known_hosts),
            ssh_config=str(self.ssh_config),
            patience_s=_PATIENCE_S,
        )

    def nodes_file(self) -> str:
        """Return the content of a `--nodes-file` for these machines. Its paths are relative to `directory`."""
        content = {
            "sudo": True,
            "ssh_config": self.ssh_config.name,
            "known_hosts": self.known_hosts.name,
            "patience_s": _PATIENCE_S,
            "hosts": [{"host": host.host, "address": host.address} for host in self.hosts.hosts],
        }
        return _NODES_FILE_HEAD + yaml.safe_dump(content, sort_keys=False)

    def console(self, name: str) -> list[str]:
        """Return the last few non-blank lines of a machine's console log, or [] if there is no such log."""
        try:
            text = (self.directory / settings.CONSOLES / f"{name}.log").read_bytes().decode(errors="replace")
        except FileNotFoundError:
            return []
        except OSError as error:
            return [f"(the console cannot be read: {error})"]
        return [line for line in text.splitlines() if line.strip()][-_TAIL_LINES:]

    async def up(self, on_progress: OnProgress) -> None:
        """Create or start all machines, write their SSH configuration, and take snapshots; raises NodeError."""
        settings.save(self.settings, self.directory)
        if self.private and not self.private.running():
            self.private.start(outlive=not self.settings.temporary)
        try:
            await self.vagrant.up(on_progress)
            hosts = await self.vagrant.ssh_hosts()
        except NodeError as error:
            raise self._error(str(error)) from error
        keys = await self._host_keys(hosts)
        self.known_hosts.write_text(vagrant_cli.render_known_hosts(hosts, keys))
        self.ssh_config.write_text(vagrant_cli.render(hosts, self.known_hosts))
        await together(map(self.wait_for_login, self.settings.names))
        if not self.complete():  # take snapshots only once, before any run has changed the machines
            on_progress("taking snapshots for `acked cluster reset`")
            await together(self.power.snapshot(name) for name in self.settings.names)
            (self.directory / _NODES_FILE).write_text(self.nodes_file())

    def complete(self) -> bool:
        """Return whether `up` has completed at least once."""
        return (self.directory / _NODES_FILE).exists()

    async def reset(self, name: str) -> None:
        """Revert a machine to its snapshot, and set its clock. Takes seconds."""
        await self.power.revert(name)
        await self.wait_for_login(name)
        self.dirty_marker(name).unlink(missing_ok=True)

    def dirty_marker(self, name: str) -> Path:
        """Return the path of a file that a run creates before it uses a machine, and removes after cleanup."""
        return self.directory / f"{name}.spoilt"

    async def down(self, on_progress: OnProgress) -> None:
        """Remove all machines and the cluster's directory."""
        if self.private:
            self.private.stop()
        else:
            await self.vagrant.destroy(on_progress)
        with files.explain_write_errors(self.directory):
            # Remove the subdirectories first. If that fails, the settings file remains and `down` can be retried.
            for directory in filter(Path.is_dir, self.directory.iterdir()):
                shutil.rmtree(directory)
            shutil.rmtree(self.directory)

    async def wait_for_login(self, name: str) -> None:
        """Wait until a machine accepts logins, and set its clock to that of this host."""
        deadline = time.monotonic() + _BOOT_S
        ssh = [*self.inside(), "ssh", "-F", str(self.ssh_config), "-o", "BatchMode=yes", name]
        while True:
            try:
                set_clock = f"sudo date --utc --set=@{time.time():.3f}"
                await command.check([*ssh, set_clock], label=repr(set_clock), silence_s=_TRY_S)
                return
            except NodeError as error:
                if time.monotonic() > deadline:
                    raise self._error(f"{name} accepted no login for {_BOOT_S:g} s: {error}") from error
            await asyncio.sleep(_BETWEEN_TRIES_S)

    async def _host_keys(self, hosts: Sequence[VagrantHost]) -> Mapping[str, Sequence[str]]:
        """Return the public SSH host keys. If they are not known in advance, read them from the machines."""
        if self.settings.host_key:
            key = await asyncio.to_thread(Path(self.settings.host_key).read_text)
            return {host.name: [key] for host in hosts}
        host_keys = await together(self.vagrant.host_keys(host.name) for host in hosts)
        return {host.name: keys for host, keys in zip(hosts, host_keys, strict=True)}

    def _error(self, message: str) -> NodeError:
        lines = [message]
        for name in self.settings.names:
            if tail := self.console(name):
                lines += [f"the console of {name} ends:", *(f"  {line}" for line in tail)]
        return NodeError("\n".join(lines))


def existing() -> VirtualMachines | None:
    """Return the user's cluster, or None if there is none or its private hypervisor has exited."""
    vms = _recorded()
    return None if vms is None or (vms.private and not vms.private.running()) else vms


def require() -> VirtualMachines:
    """Return the user's cluster; raises UsageError if there is none."""
    if (vms := existing()) is None:
        raise UsageError("no virtual machines are up: run `acked cluster up --vagrant` first")
    return vms


def remove(on_progress: OnProgress) -> bool:
    """Remove the user's cluster, or what is left of it. Return whether there was one. Raises NodeError."""
    if (vms := _recorded()) is not None:
        asyncio.run(vms.down(on_progress))
    return vms is not None


@contextmanager
def lock_cluster() -> Iterator[bool]:
    """Lock the cluster; raises UsageError if another command has the lock.

    Yield False if a parent process already holds the lock, and True otherwise.
    """
    path = settings.cache() / "cluster.lock"
    if os.environ.get(_RESERVED) == str(path):
        yield False
        return
    with files.explain_write_errors(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        lock = path.open("w")
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise UsageError("another command is using the virtual machines: wait until it ends") from error
        os.environ[_RESERVED] = str(path)
        try:
            yield True
        finally:
            del os.environ[_RESERVED]


def _recorded() -> VirtualMachines | None:
    directory = settings.cluster_directory()
    config = settings.load(directory)
    return None if config is None else VirtualMachines(config, directory)
