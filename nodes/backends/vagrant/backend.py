"""The entry point of the backend `vagrant`: checks the host, tests KVM, and finds or builds a Vagrant box.

Being able to open `/dev/kvm` does not mean that KVM is usable. A host that is itself a virtual machine may offer
KVM without hardware support, and guests then run about a thousand times too slowly. `probe` therefore runs a
512-byte guest twice, once emulated and once with KVM. KVM counts as usable if it is faster than emulation.
"""

import asyncio
import functools
import os
import shutil
import struct
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from harness.api.backend import Backend
from harness.api.contract import Mode
from harness.api.machine import Cluster, ClusterConfig
from harness.api.planning import DefaultMatrix
from harness.errors import AckedError, MissingError, UsageError
from harness.files import Scratch
from nodes.agent.linux.programs import find, last_line, search_path
from nodes.backends.vagrant import command, lifecycle, settings
from nodes.backends.vagrant.lifecycle import VirtualMachines
from nodes.backends.vagrant.settings import Provider, VagrantSettings
from nodes.backends.vagrant.vagrant_cli import OnProgress

_EMULATED_FAULT_SCENARIOS = (
    "probe",
    "primary-restarts",
    "all-lose-power",
    "primary-destroyed",
    "primary-isolated",
    "flush-fails",
)
_EMULATED_MODES = (Mode.ASYNC, Mode.SEMI_SYNC, Mode.SYNC)
_TIME_LIMIT_S = 12.0
_EMULATED_SERVER_TIMEOUT_S = 5.0
"""The server-side timeout. A shorter one would cause reconnects, which take seconds on an emulated CPU."""
_EMULATED_TIMEOUT_S = 11.0
_EMULATED_RATE = 60.0
"""Operations per second. At a higher rate, an emulated CPU would have no time left for Acked's own commands."""


class VagrantBackend(Backend):
    """Runs clusters on virtual machines."""

    @property
    def patience_s(self) -> float:
        existing = settings.load(settings.cluster_directory())
        return settings.PATIENCE_S if existing is None else existing.patience_s

    def default_matrix(self) -> DefaultMatrix:
        vms = lifecycle.existing()
        if vms.settings.emulate if vms else not probe().usable:
            why = "Without KVM, only these test cases run by default. Use --mode and --scenario to choose others."
            return DefaultMatrix(
                fault_scenarios=_EMULATED_FAULT_SCENARIOS,
                time_limit_s=_TIME_LIMIT_S,
                modes=_EMULATED_MODES,
                why=why,
                saves_time=True,
                server_timeout_s=_EMULATED_SERVER_TIMEOUT_S,
                least_timeout_s=_EMULATED_TIMEOUT_S,
                rate=_EMULATED_RATE,
            )
        return DefaultMatrix(time_limit_s=_TIME_LIMIT_S)

    @contextmanager
    def provision(self, nodes: int, say: OnProgress) -> Iterator[None]:
        with lifecycle.lock_cluster() as outermost:
            vms = lifecycle.existing()
            if outermost and (vms is None or vms.settings.temporary):
                with _temporary(nodes, say):
                    yield
            else:
                _require(nodes)
                yield

    def enter(self) -> None:
        """If the machines are in a private network namespace, move this process into it."""
        if (vms := lifecycle.existing()) and vms.private:
            vms.private.enter_network()

    def cluster(self, config: ClusterConfig) -> Cluster:
        from nodes.backends.vagrant.machine import VagrantCluster

        return VagrantCluster(config, _require(len(config.names)))


def _require(nodes: int) -> VirtualMachines:
    vms = lifecycle.require()
    if vms.settings.nodes < nodes:
        raise UsageError(
            f"{nodes} nodes need one machine each, but only {vms.settings.nodes} are up: "
            "run `acked cluster down --vagrant` first"
        )
    if not vms.complete():
        raise UsageError("`acked cluster up --vagrant` has not finished: run it again")
    return vms


@contextmanager
def _temporary(nodes: int, say: OnProgress) -> Iterator[None]:
    """Start temporary machines and remove them at the end. If the removal fails, only print the error."""
    begun = time.monotonic()
    wanted = replace(prepare(nodes, say), temporary=True)
    lifecycle.remove(say)  # a killed command may have left machines behind
    try:
        say(f"Starting {nodes} virtual machines. Acked removes them when this command ends.")
        asyncio.run(VirtualMachines(wanted, settings.cluster_directory()).up(lambda _: None))
        say(f"The machines are up after {time.monotonic() - begun:.0f} s.")
        yield
    finally:
        try:
            lifecycle.remove(lambda _: None)
        except AckedError as error:
            say(f"The virtual machines were not removed: {error}. Run `acked cluster down --vagrant`.")


QEMU = "qemu-system-x86_64"
DEVICE = Path("/dev/kvm")

_ROUNDS = 1 << 28
"""The test guest's loop count. The loop takes about 1 s when emulated, and about 0.1 s on a real processor."""
_EXITS = 4096
"""How many VM exits the test guest causes. They take about 0.2 s in total, even with nested virtualization."""
_DONE = 0x10
_EMULATION_LIMIT_S = 120.0
_LEAST_LIMIT_S = 2.0
"""The minimum timeout for the test guest under KVM. A busy host may need this long just to start QEMU."""


class GuestRun(NamedTuple):
    """How long the test guest ran, and an error message if it failed."""

    seconds: float
    error: str = ""


class Kvm(NamedTuple):
    """Whether KVM is usable, with a one-line explanation."""

    usable: bool
    why: str


@functools.cache
def probe() -> Kvm:
    """Test whether KVM is usable, which takes 1 to 3 s. Raises MissingError if QEMU is not installed."""
    if not os.access(DEVICE, os.R_OK | os.W_OK):
        problem = "cannot be opened by this user" if DEVICE.exists() else "does not exist"
        return Kvm(False, f"{DEVICE} {problem}: processors are emulated")
    qemu = find(QEMU)
    with Scratch() as directory:
        image = directory / "guest"
        image.write_bytes(boot_sector(rounds=_ROUNDS, exits=_EXITS))
        emulated = _run(qemu, image, "tcg", limit_s=_EMULATION_LIMIT_S)
        limit_s = max(_LEAST_LIMIT_S, emulated.seconds)
        return verdict(emulated=emulated, native=_run(qemu, image, "kvm", limit_s=limit_s))


def verdict(*, emulated: GuestRun, native: GuestRun) -> Kvm:
    """Decide whether KVM is usable, given the runs of the test guest without and with it."""
    if native.error:
        return Kvm(False, f"{DEVICE} can be opened, but {native.error}: processors are emulated")
    if not emulated.error and native.seconds > max(_LEAST_LIMIT_S, emulated.seconds):
        slower = f"KVM ({native.seconds:.1f} s) is slower than emulation ({emulated.seconds:.1f} s)"
        return Kvm(False, f"{DEVICE} can be opened, but {slower}: processors are emulated")
    return Kvm(True, f"{DEVICE} is usable: a guest took {native.seconds:.1f} s with it")


def boot_sector(*, rounds: int, exits: int) -> bytes:
    """Return a real-mode boot sector that loops `rounds` times, causes `exits` VM exits, and then ends QEMU."""
    assert 0 < rounds < 1 << 32 and 0 < exits < 1 << 32, "each count must be positive and fit in 32 bits"
    load_ecx, count_down = b"\x66\xb9", b"\x66\x49"  # mov ecx, …; dec ecx
    code = b"".join(
        [
            b"\xfa",  # cli: disable interrupts
            load_ecx + struct.pack("<I", rounds),
            count_down + b"\x75\xfc",  # jnz back to dec
            load_ecx + struct.pack("<I", exits),
            b"\xe6\x80" + count_down + b"\x75\xfa",  # out 0x80, al: a port that nothing listens on
            bytes([0xB0, _DONE]) + b"\xe6\xf4",  # mov al, …; out 0xf4, al: the device that ends QEMU
            b"\xf4",  # hlt
        ]
    )
    return code.ljust(510, b"\0") + b"\x55\xaa"


def _run(qemu: str, image: Path, accelerator: str, *, limit_s: float) -> GuestRun:
    argv = [qemu, "-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-m", "16"]
    argv += ["-accel", accelerator, "-drive", f"file={image},format=raw,if=ide"]
    argv += ["-device", "isa-debug-exit,iobase=0xf4,iosize=4"]
    begun = time.monotonic()
    try:
        done = subprocess.run(
            argv, capture_output=True, check=False, timeout=limit_s, stdin=subprocess.DEVNULL
        )
    except subprocess.TimeoutExpired:
        return GuestRun(limit_s, f"a guest of 512 bytes did not end within {limit_s:.1f} s")
    seconds = time.monotonic() - begun
    if done.returncode != _DONE << 1 | 1:  # how isa-debug-exit encodes the byte
        return GuestRun(seconds, f"QEMU failed ({last_line(done.stderr) or f'status {done.returncode}'})")
    return GuestRun(seconds)


_FOR_LIBVIRT = {"virsh": "libvirt-clients", "qemu-img": "qemu-utils", QEMU: "qemu-system-x86"}
_FOR_PRIVATE = {"libvirtd": "libvirt-daemon-system", "dnsmasq": "dnsmasq-base", "iptables": "iptables"}
"""Maps each required program to its Debian package."""

_NO_VAGRANT = (
    "Vagrant is not installed. On Debian: apt-get install vagrant vagrant-libvirt. Elsewhere, Ubuntu 24.04 "
    "included, get it from https://developer.hashicorp.com/vagrant/install"
)
_NO_PLUGIN = (
    "Vagrant has no plugin for libvirt. For Debian's Vagrant: apt-get install vagrant-libvirt. For HashiCorp's "
    "build: vagrant plugin install vagrant-libvirt, as the user who runs Acked"
)
_ANSWER_S = 120.0
_BUILD_S = 3600.0


def prepare(
    nodes: int,
    say: OnProgress,
    *,
    provider: Provider = Provider.LIBVIRT,
    box: str = "",
    packages: Sequence[str] = (),
    memory_mib: int = settings.MEMORY_MIB,
    data_disk: bool = True,
) -> VagrantSettings:
    """Check the host and return the settings for a cluster.

    If `box` is empty, build a box that includes `packages`, which takes minutes the first time. If the user is
    root and Acked built the box, the cluster gets its own libvirt daemon in an isolated network. Other boxes need
    internet access, so they use the host's daemon and network. Raises UsageError or MissingError.
    """
    libvirt = provider is Provider.LIBVIRT
    if not box and not libvirt:
        raise UsageError(
            f"--provider {provider} needs --box: a file, a URL or a name. Acked's own box needs libvirt"
        )
    if box and packages:
        raise UsageError("--package adds to the box that Acked builds, so it cannot be combined with --box")
    box = _resolve_box(box)
    private = libvirt and os.geteuid() == 0 and (not box or bool(_host_key(box)))
    _require_programs(
        {"ssh": "openssh-client"} | (_FOR_LIBVIRT if libvirt else {}) | (_FOR_PRIVATE if private else {})
    )
    if libvirt:
        _require_plugin()
        say(probe().why)
    box = box or _build(packages, say)
    return VagrantSettings(
        nodes=nodes,
        provider=provider,
        box=box,
        host_key=_host_key(box),
        emulate=libvirt and not probe().usable,
        memory_mib=memory_mib,
        data_disk=libvirt and data_disk,
        private=private,
    )


def _resolve_box(box: str) -> str:
    if Path(box).is_file():
        return str(Path(box).resolve())
    if "://" not in box and (box.endswith(".box") or box.startswith(("/", "."))):
        raise UsageError(f"--box {box}: there is no such file")
    return box


def _host_key(box: str) -> str:
    """Return the path of the SSH host key that was generated with a box, or "" if Acked did not build the box."""
    stem = box.removesuffix(".box")
    built = Path(box).is_file() and Path(f"{stem}.key").is_file() and Path(f"{stem}.host").is_file()
    return f"{stem}.host" if built else ""


def _require_programs(programs: dict[str, str]) -> None:
    path = search_path()
    lines = [] if shutil.which("vagrant", path=path) else [_NO_VAGRANT]
    if missing := [package for name, package in programs.items() if not shutil.which(name, path=path)]:
        lines.append(f"virtual machines need more programs: apt-get install {' '.join(missing)}")
    if lines:
        raise MissingError("\n".join(lines))


def _require_plugin() -> None:
    argv, quiet = ["vagrant", "plugin", "list"], {"VAGRANT_CHECKPOINT_DISABLE": "1"}
    listed = asyncio.run(command.check(argv, label=" ".join(argv), silence_s=_ANSWER_S, env=quiet))
    if "vagrant-libvirt" not in listed:
        raise MissingError(_NO_PLUGIN)


def _build(packages: Sequence[str], say: OnProgress) -> str:
    argv = ["bash", str(settings.PROJECT / "box" / "build"), str(settings.cache() / "boxes"), *packages]
    status, stdout, stderr = asyncio.run(command.run(argv, silence_s=_BUILD_S, on_line=say))
    if status != 0:
        raise MissingError(
            "\n".join(stderr.strip().splitlines()[-8:]) or f"building the box failed with status {status}"
        )
    return last_line(stdout.encode())
