"""The settings of a cluster of virtual machines, and where they are stored."""

import enum
import os
from collections.abc import Mapping
from pathlib import Path

import msgspec
from msgspec import Struct

from harness import files
from harness.errors import DamagedError

PROJECT = Path(__file__).with_name("project").resolve()
"""The directory of the Vagrantfile: a symlink to `vagrant/` in a Git checkout, and a copy of it in a wheel."""

CONSOLES = "consoles"
DATA_DISK = "/dev/disk/by-id/virtio-acked-data"
"""The second disk of a libvirt machine, which holds only the data of the system under test."""

MEMORY_MIB = 384

PATIENCE_S = 60.0
EMULATED_PATIENCE_S = 240.0
"""Extra time to wait for an emulated machine, which may take minutes to boot."""


class Provider(enum.StrEnum):
    """A hypervisor, by its name in Vagrant."""

    LIBVIRT = "libvirt"
    VIRTUALBOX = "virtualbox"


class VagrantSettings(Struct, frozen=True, kw_only=True):
    """The settings with which a cluster was created. Every later Vagrant command needs the same settings."""

    nodes: int
    provider: Provider
    box: str
    """The Vagrant box, as an absolute path, a URL or a name."""
    host_key: str = ""
    """The path of the machines' public SSH host key, or "" if Acked did not build the box."""
    emulate: bool = False
    memory_mib: int = MEMORY_MIB
    data_disk: bool = False
    private: bool = False
    """Whether the machines run under Acked's own libvirt daemon instead of the host's."""
    temporary: bool = False
    """Whether the machines are removed when the command that started them ends."""

    @property
    def patience_s(self) -> float:
        """How much longer than usual Acked waits for these machines to boot and to start programs."""
        return EMULATED_PATIENCE_S if self.emulate else PATIENCE_S

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(f"n{number}" for number in range(1, self.nodes + 1))

    def environment(self, directory: Path) -> Mapping[str, str]:
        """Return the environment variables for Vagrant. `directory` is the cluster's directory."""
        return {
            "VAGRANT_CWD": str(PROJECT),
            "VAGRANT_DOTFILE_PATH": str(directory / "vagrant"),
            "VAGRANT_DEFAULT_PROVIDER": str(self.provider),
            "VAGRANT_CHECKPOINT_DISABLE": "1",  # do not check for updates
            "VAGRANT_NO_COLOR": "1",
            "ACKED_NODES": str(self.nodes),
            "ACKED_BOX": self.box,
            "ACKED_MEMORY_MIB": str(self.memory_mib),
            "ACKED_EMULATE": str(int(self.emulate)),
            "ACKED_DATA_DISK": str(int(self.data_disk)),
            "ACKED_CONSOLES": str(directory / CONSOLES),
        }


def cache() -> Path:
    """Return the user's directory for boxes and for the cluster."""
    return Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache", "acked").expanduser().resolve()


def cluster_directory() -> Path:
    """Return the directory of the cluster. A user has one cluster at a time."""
    return cache() / "cluster"


def address(number: int) -> str:
    """Return the IP address that the Vagrantfile assigns to a machine. Machine numbers start at 1."""
    return f"192.168.56.{10 + number}"


def save(settings: VagrantSettings, directory: Path) -> None:
    """Store the settings in the cluster's directory; raises DirectoryError or UsageError."""
    with files.explain_write_errors(directory):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        new = _file(directory).with_suffix(".new")
        new.write_bytes(msgspec.json.format(msgspec.json.encode(settings)))
        new.replace(_file(directory))
        (directory / CONSOLES).mkdir(exist_ok=True)


def load(directory: Path) -> VagrantSettings | None:
    """Return the settings in a cluster's directory, or None; raises DamagedError."""
    try:
        return msgspec.json.decode(_file(directory).read_bytes(), type=VagrantSettings)
    except FileNotFoundError:
        return None
    except msgspec.MsgspecError as error:
        raise DamagedError(
            f"{_file(directory)}: {error}; run `vagrant destroy` and delete this file"
        ) from error


def _file(directory: Path) -> Path:
    return directory / "cluster.json"
