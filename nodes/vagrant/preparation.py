"""Turns a wish for virtual machines into their settings: checks the host, tries KVM, and finds or builds a box."""

import asyncio
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

from harness.errors import MissingError, UsageError
from nodes.linux.programs import last_line, search_path
from nodes.vagrant import command, kvm, settings
from nodes.vagrant.settings import Provider, VagrantSettings
from nodes.vagrant.vagrant import OnProgress

_FOR_LIBVIRT = {"virsh": "libvirt-clients", "qemu-img": "qemu-utils", kvm.QEMU: "qemu-system-x86"}
_FOR_PRIVATE = {"libvirtd": "libvirt-daemon-system", "dnsmasq": "dnsmasq-base", "iptables": "iptables"}
"""Programs, with their Debian packages."""

_NO_VAGRANT = (
    "Vagrant is not installed. On Debian: apt-get install vagrant vagrant-libvirt. Elsewhere, Ubuntu 24.04 "
    "included, get it from https://developer.hashicorp.com/vagrant/install"
)
_NO_PLUGIN = (
    "Vagrant has no plug-in for libvirt. For Debian's Vagrant: apt-get install vagrant-libvirt. For its makers' "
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
    """Return the settings of a cluster. Without `box`, build one with `packages`, which takes minutes once.

    Root gets a private hypervisor for a built box. Other boxes need the host's network for their downloads.
    Raises UsageError, or MissingError with the remedy.
    """
    libvirt = provider is Provider.LIBVIRT
    if not box and not libvirt:
        raise UsageError(
            f"--provider {provider} needs --box: a file, a URL or a name. Acked's box is for libvirt"
        )
    if box and packages:
        raise UsageError("--package adds to the box that Acked builds: leave out --box")
    box = _located(box)
    private = libvirt and os.geteuid() == 0 and (not box or bool(_host_key(box)))
    _require(
        {"ssh": "openssh-client"} | (_FOR_LIBVIRT if libvirt else {}) | (_FOR_PRIVATE if private else {})
    )
    if libvirt:
        _require_plugin()
        say(kvm.probe().why)
    box = box or _build(packages, say)
    return VagrantSettings(
        nodes=nodes,
        provider=provider,
        box=box,
        host_key=_host_key(box),
        emulate=libvirt and not kvm.probe().usable,
        memory_mib=memory_mib,
        data_disk=libvirt and data_disk,
        private=private,
    )


def _located(box: str) -> str:
    """Return the absolute path of a box file. A URL or a name stays as it is."""
    if Path(box).is_file():
        return str(Path(box).resolve())
    if "://" not in box and (box.endswith(".box") or box.startswith(("/", "."))):
        raise UsageError(f"--box {box}: there is no such file")
    return box


def _host_key(box: str) -> str:
    """Return the file of the host key that `box/build` has put beside a box, or an empty string."""
    stem = box.removesuffix(".box")
    built = Path(box).is_file() and Path(f"{stem}.key").is_file() and Path(f"{stem}.host").is_file()
    return f"{stem}.host" if built else ""


def _require(programs: dict[str, str]) -> None:
    """Name all that is missing at once."""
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
            "\n".join(stderr.strip().splitlines()[-8:]) or f"the box's build ended with {status}"
        )
    return last_line(stdout.encode())
