"""Selects the build of a server that a run uses: the machine's package, an exact release, or the user's build.

The settings `version` and `upgrade_to` each name one of these. A release that is not in the cache stands for the
machine's own server, if that has this version. A relative directory starts at the working directory.

An adapter passes its settings to `Build`, and asks it for the path of each program. A run never downloads
anything: `installing.py` puts releases into a cache beforehand. `sources.py` lists where each server is available.
"""

import asyncio
import glob
import io
import os
import re
import shutil
import stat
import subprocess
import tarfile
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct, field

from harness import host
from harness.api import Diagnostics, Maintenance, System, sharing
from harness.api.interfaces import ServerOrigin
from harness.api.machine import Check, Cluster, Machine, OwnFiles
from harness.api.options import harmless_if
from harness.api.servers import ServerOptions, output_of
from harness.errors import AckedError, DirectoryError, MissingError, NodeError, SettingError
from harness.history import json_lines
from nodes.agent.linux.programs import search_path
from nodes.systems.sources import ALSO_NEEDED, INSTALLABLE, SOURCES, VERSIONED, how_to_install

DIRECTORY_VARIABLE = "ACKED_RELEASES"
RECORD = "release.json"
VERSION = re.compile(r"[0-9]+(\.[0-9]+){1,2}")
MACHINE = "machine"
"""The value of `version` or `upgrade_to` that selects the machine's own server."""

_PRINTED_VERSION = re.compile(rf"[0-9]+(devel|beta[0-9]+|rc[0-9]+)\b|{VERSION.pattern}")

_PLACES = ("bin/", "sbin/", "", "lib/")
"""The parts of a build in which a program is looked up."""

_SHARED_DIRECTORY = Path("/var/cache/acked/releases")
"""Where root installs releases. Root's home is unsuitable, because servers run as unprivileged users."""

_UNPACK_S = 900.0
_VERSION_S = 30.0

_PACKAGE_SCRIPT = """
owner=$(dpkg-query --search "$(realpath "$1")" "$1" | grep -v ^diversion | head -n 1)
test -n "$owner" && dpkg-query --show --showformat='${Package} ${Version}' "${owner%%[:,]*}"
"""

_CONFINED_SCRIPT = """
path=$(realpath "$1")
grep -qxF -e "$path (enforce)" -e "${path##*/} (enforce)" /sys/kernel/security/apparmor/profiles
"""
"""A shell script that succeeds if AppArmor confines the program `$1`."""


class Release(Struct, frozen=True, kw_only=True):
    """The contents of a release's `release.json`: the package that it came from, and where it was installed."""

    package: str
    sha256: str
    directory: str = field(name="folder")


_NO_DIRECTORY = harmless_if(r"[\w.]*")


class ReleaseOptions(ServerOptions, frozen=True):
    """The settings of a server whose build the user may choose. `Build` checks them."""

    version: Annotated[
        Any,
        _NO_DIRECTORY,
        Meta(description="a release in quotes, `machine` for the machine's own server, or a directory"),
    ] = None
    build: Annotated[Any, Meta(description="the directory of your own build")] = None
    upgrade_to: Annotated[
        Any,
        _NO_DIRECTORY,
        Meta(description="another `version`, to which a node is upgraded when it is stopped and restarted"),
    ] = None


class Build:
    """The programs of a system that the settings `version`, `build` and `upgrade_to` select.

    The constructor raises SettingError for invalid settings, but does not fail if the build is missing. That is
    reported on first use, so that a recorded run can be checked on a host that does not have the server.
    """

    def __init__(self, system: str, settings: Mapping[str, Any]) -> None:
        _check_settings(settings)
        self._system = system
        self._first = _Programs(system, _first_choice(settings), copy_name=system)
        self._next: _Programs | None = None
        if upgrade_to := settings.get("upgrade_to"):
            self._next = _Programs(system, upgrade_to, copy_name=f"{system}-upgrade")
        self._next_versions: dict[str, str] = {}
        """The version of the server that each node gets in an upgrade."""
        self._upgraded: set[str] = set()

    @property
    def upgrades(self) -> bool:
        """Whether `upgrade_to` is set."""
        return self._next is not None

    async def program(self, machine: Machine, name: str, *, in_build: str = "") -> str:
        """Return the path of a program on a machine. The first call, in `setup`, must name the server program.

        For the machine's own server, `name` is an absolute path or is looked up on the machine's PATH. If it is
        missing and Debian does not package the server, the release `ServerSource.default` is used.

        In a release or a directory, the last component of `name` is looked up, or else the glob pattern
        `in_build`. A machine that cannot see this host's files receives a copy of the build.

        Raises MissingError if the program is not found, also in `upgrade_to`, or if that upgrade is impossible.
        """
        path = await self._first.find(machine, name, in_build)
        if self._next:
            await self._next.find(machine, name, in_build)
            if machine.name not in self._next_versions:
                self._next_versions[machine.name] = await self._check_upgrade(self._next, machine.name)
        return path

    def upgrade(self, node: str) -> str:
        """Make `node` use `upgrade_to` from its next start on. Return that version, or "" if there is none."""
        self._upgraded.add(node)
        return self.next_version(node)

    def next_version(self, node: str) -> str:
        """Return the version of `upgrade_to`, or "" if there is none. Call `program` first."""
        return self._next_versions.get(node, "")

    def current(self, machine: Machine, name: str) -> str:
        """Return the path of a program that `program` has found. An upgrade changes it, so do not keep it."""
        return self._programs_of(machine).paths[machine.name, name]

    async def directory_on(self, machine: Machine) -> str | None:
        """Return the directory of a machine's current build, or None if the machine's own package is used."""
        return await self._programs_of(machine).directory_on(machine)

    async def origin(self, node: str) -> ServerOrigin:
        """Return the path, hash and source of the server program with which `node` starts."""
        return await self._first.origin(node)

    async def which_release(self, node: str) -> str:
        """Say which version a node ran and how to choose another. Returns "" until `program` is called."""
        if node not in self._first.servers:
            return ""
        _, path = self._first.servers[node]
        version = await self._first.version(node)
        advice = "install that version in a directory, and add `--set settings.version=/DIRECTORY`"
        if self._system in INSTALLABLE:
            advice = (
                f"""{how_to_install(self._system, "VERSION")}, and add `--set 'settings.version="VERSION"'`"""
            )
        server = f"{self._system} {version}" if VERSION.fullmatch(version) else path
        return f"Acked ran {server}. If your configuration is for another version, {advice}"

    def _programs_of(self, machine: Machine) -> _Programs:
        return self._next if self._next and machine.name in self._upgraded else self._first

    async def _check_upgrade(self, upgrade: _Programs, node: str) -> str:
        """Return the version that a node would be upgraded to. Raises MissingError if it cannot be."""
        _, path = upgrade.servers[node]
        if upgrade.directory() == self._first.directory():
            raise MissingError(f"{node} already starts with {path}: set version to an older release")
        old = await self._first.version(node)
        new = await upgrade.version(node)
        if not new:
            raise MissingError(f"{path} does not print its version on {node}: check that it can run there")
        conversion = SOURCES[self._system].conversion
        if conversion and old and conversion.series_of(old) != conversion.series_of(new):
            raise MissingError(
                f"the change from {self._system} {old} to {new} needs a conversion with {conversion.tool}, which "
                f"Acked does not test: set upgrade_to to a release {conversion.series_of(old)}.x"
            )
        return new


class _Programs:
    """The programs that one value of `version` or `upgrade_to` selects.

    `copy_name` is the name of their directory on a machine that needs a copy.
    """

    def __init__(self, system: str, choice: str, *, copy_name: str) -> None:
        self._system = system
        self._own_directory = choice if _is_path(choice) else None
        self._version = choice if VERSION.fullmatch(choice) else None
        self._copy_name = f"{system}-{choice}" if self._version else copy_name
        self._copied_to: set[str] = set()
        self.paths: dict[tuple[str, str], str] = {}
        """The path of each program that `find` has found, by node and program name."""
        self.servers: dict[str, tuple[Machine, str]] = {}
        """For each node, its machine and the path of the first program that was found, which is the server."""
        # Look up releases now, because the lookup checks that root or the current user owns their files. An
        # unprivileged run later enters a user namespace, in which root cannot be distinguished from other users.
        self._release = _look_up(system, self._version) if self._version else None
        """The release in use, or the error to raise on first use. None for a package or the user's build."""
        default = SOURCES[system].default if choice == MACHINE else ""
        self._fallback = _look_up(system, default) if default else None
        """If this is set and a machine has no usable server, `find` switches to it."""

    async def find(self, machine: Machine, name: str, in_build: str) -> str:
        """Return the path of a program on a machine, and remember it. See `Build.program`."""
        file_name = PurePosixPath(name).name
        path = None if self.directory() else await self._find_on_machine(machine, name)
        path = path or await self._find_in_build(machine, in_build or file_name)
        self.servers.setdefault(machine.name, (machine, path))
        self.paths[machine.name, file_name] = path
        return path

    async def version(self, node: str) -> str:
        """Return the version that the server program of a node prints, or "" if it prints nothing."""
        return await self._version_of(*self.servers[node])

    def directory(self) -> Path | None:
        """Return the directory of the programs on this host, or None if they are the machine's own."""
        if isinstance(self._release, AckedError):
            raise self._release
        if self._release is not None:
            return Path(self._release.directory)
        return None if self._own_directory is None else _resolve(self._own_directory)

    async def directory_on(self, machine: Machine) -> str | None:
        """Return the directory of the programs on a machine. Copy them there first, if that is necessary."""
        directory = self.directory()
        if directory is None:
            return None
        if not directory.is_dir():
            raise MissingError(_not_a_directory(self._own_directory or str(directory)))
        if not isinstance(machine, OwnFiles):
            if hiding := host.find_hiding_directory(directory):
                raise MissingError(
                    f"{machine.name} cannot see {directory}, because the node has its own {hiding}: "
                    "move the build elsewhere"
                )
            return str(directory)
        remote = f"{machine.software}/{self._copy_name}"
        if machine.name not in self._copied_to:
            await _copy(directory, machine, remote)
            self._copied_to.add(machine.name)
        return remote

    async def origin(self, node: str) -> ServerOrigin:
        """Return the path, hash and source of the server program on `node`."""
        machine, path = self.servers[node]
        file = await output_of(machine, "stat", "--dereference", "--format=%d %i %s %z", path)
        # Cache the hash, because hashing mysqld takes half a second.
        key = repr(("sha256", type(machine), machine.address, path, file))
        output = sharing.recall(key)
        if not output:
            output = sharing.keep(key, await output_of(machine, "sha256sum", "--zero", path))
        sha256 = output[:64].decode(errors="replace")
        origin = partial(ServerOrigin, program=path, sha256=sha256)
        if isinstance(self._release, Release):
            return origin(source=self._release.package, package_sha256=self._release.sha256)
        if self._own_directory is not None:
            return origin(source=f"the build in {self.directory()}")
        answer = await machine.run(["sh", "-c", _PACKAGE_SCRIPT, "sh", path])
        package = answer.stdout.decode(errors="replace")
        owner = f"the Debian package {package}" if package else f"{path}, which no Debian package owns"
        return origin(source=owner)

    async def _find_on_machine(self, machine: Machine, name: str) -> str | None:
        """Return the path of the machine's own program, or None after switching to the default release."""
        result = await machine.run(["sh", "-c", 'command -v "$1"', "sh", name])
        path = result.stdout.decode().strip() or name
        why = await self._why_unusable(machine, name, path)
        is_server = machine.name not in self.servers
        if self._version and is_server:
            own_version = "" if why else await self._version_of(machine, path)
            if own_version != self._version:
                own = f", and {machine.name} has {own_version}" if own_version else ""
                advice = how_to_install(self._system, self._version)
                raise MissingError(f"{self._system} {self._version} is not installed{own}: {advice}")
        if why is None:
            return path
        if self._fallback is None:
            raise MissingError(why)
        self._release = self._fallback
        return None

    async def _find_in_build(self, machine: Machine, pattern: str) -> str:
        directory = self.directory()
        assert directory is not None, "a release or a directory has been chosen"
        on_machine = await self.directory_on(machine)
        matches = (path for place in _PLACES for path in sorted(directory.glob(place + pattern)))
        if (file := next(filter(Path.is_file, matches), None)) is None:
            raise MissingError(
                f"there is no {pattern} in {directory}, or in its subdirectories bin, sbin and lib"
            )
        return f"{on_machine}/{file.relative_to(directory)}"

    async def _version_of(self, machine: Machine, path: str) -> str:
        result = await machine.run(_version_command(self._system, path))
        return _version_in(result.stdout, path)

    async def _why_unusable(self, machine: Machine, name: str, path: str) -> str | None:
        """Return why the machine's own program is missing or cannot be used, and what to do, or None."""
        install = how_to_install(self._system)
        exists = path.startswith("/") and await machine.exists(path)
        if not exists or await self._is_namesake(machine, path):
            return f"{machine.name} has no {name}: {install}"
        if (await machine.run(["sh", "-c", _CONFINED_SCRIPT, "sh", path])).returncode == 0:
            copy = "copy the server's programs into a directory, and name it in settings.build"
            fix = copy if SOURCES[self._system].debian else install
            return f"{machine.name}: AppArmor denies {path} access to Acked's data directory: {fix}"
        return None

    async def _is_namesake(self, machine: Machine, path: str) -> bool:
        if (namesake := SOURCES[self._system].namesake) is None:
            return False
        return (await output_of(machine, "realpath", path)).endswith(f"/{namesake}\n".encode())


class SystemWithBuild(System, Diagnostics, Maintenance):
    """A system whose `__init__` chooses a `Build`."""

    _build: Build

    async def setup(self, cluster: Cluster) -> None:
        for machine in cluster.machines.values():
            await self._build.program(machine, SOURCES[self.name].programs[0])

    async def origin(self, node: str) -> ServerOrigin:
        return await self._build.origin(node)

    def upgrades(self) -> bool:
        return self._build.upgrades

    async def upgrade(self, node: str) -> str:
        """Make the node use the release `upgrade_to` at its next start."""
        return self._build.upgrade(node)

    async def which_release(self, node: str) -> str:
        return await self._build.which_release(node)


def installed(system: str, version: str) -> Release | None:
    """Return an installed release, or None. Raises DirectoryError if it was moved or others can modify it."""
    for root in roots():
        directory = root / f"{system}-{version}"
        if os.access(directory / RECORD, os.R_OK):
            for path in dict.fromkeys((directory, directory.resolve())):
                require_trusted_permissions(path)
            with json_lines.explain_damage(directory / RECORD):
                release = msgspec.json.decode(json_lines.read_file(directory / RECORD), type=Release)
            # A release cannot be moved, because conda-forge's programs contain the path of their directory.
            if Path(release.directory) != directory:
                raise DirectoryError(
                    f"{directory} was moved from {release.directory}: remove it, and install it again"
                )
            return release
    return None


def roots() -> tuple[Path, ...]:
    """Return the directories that may contain releases. New releases are installed in the first."""
    if chosen := os.environ.get(DIRECTORY_VARIABLE):
        return (Path(os.path.realpath(chosen)),)
    own = Path(os.path.expanduser(os.environ.get("XDG_CACHE_HOME") or "~/.cache"), "acked/releases")  # noqa: PTH111
    order = (_SHARED_DIRECTORY, own) if os.geteuid() == 0 else (own, _SHARED_DIRECTORY)
    return tuple(Path(os.path.realpath(root)) for root in order)


def require_trusted_permissions(directory: Path) -> None:
    """Raise DirectoryError if anyone except root and the current user could modify or replace a release."""
    _require_trusted((*reversed(directory.parents), directory), above=directory.parents[1:])
    # Planning a matrix builds its adapter hundreds of times, and a release has thousands of files. One check in
    # each command is enough, because no other user can change the files that have passed it.
    key = f"trusted contents of {directory}"
    if directory.exists() and not sharing.recall(key):
        _require_trusted(directory.rglob("*"))
        sharing.keep(key, b"yes")


def _require_trusted(paths: Iterable[Path], above: Sequence[Path] = ()) -> None:
    owners = {os.geteuid(), Path("/").stat().st_uid}
    for path in filter(os.path.lexists, paths):
        status = path.lstat()
        # The mode of a symbolic link has no effect. In a sticky directory such as /tmp, other users cannot replace
        # an entry that they do not own. The release's own parent gets no such exception.
        harmless = stat.S_ISLNK(status.st_mode) or (path in above and status.st_mode & stat.S_ISVTX)
        if status.st_uid not in owners or (status.st_mode & 0o022 and not harmless):
            raise DirectoryError(
                f"another user can change {path}, so Acked will not run a server from there: "
                f"remove that permission (chmod go-w), or set {DIRECTORY_VARIABLE} to a directory "
                f"that only you can change"
            )


def public_mode(mode: int) -> int:
    """Return permissions with which every user can read or run a file, and only its owner can change it."""
    return 0o755 if mode & stat.S_IXUSR else 0o644


def find_servers(system: str, settings: Mapping[str, Any] | None = None) -> Iterator[Check]:
    """Check that the servers which a system needs are installed.

    Each result lists the available builds, or says how to install one. If a scenario's `settings` are given, only
    the build that they select is considered.
    """
    if system not in SOURCES:
        return
    for name in (system, *ALSO_NEEDED.get(system, ())):
        try:
            if settings is None or name != VERSIONED.get(system, system):
                yield _check_any(name, with_releases=settings is None and name == system)
                continue
            for choice in filter(None, (settings.get("upgrade_to"), _first_choice(settings))):
                yield _check_choice(name, choice)
        except AckedError as error:
            yield Check(name, False, str(error))


def find_newest(paths: Sequence[str]) -> str | None:
    """Return the path that has the highest version number in it, or None if there are no paths."""
    return max(paths, key=lambda path: [int(number) for number in re.findall(r"\d+", path)], default=None)


def _versions(system: str) -> list[str]:
    patterns = (f"{glob.escape(str(root))}/{system}-*" for root in roots())
    versions = {path.rpartition("-")[2] for pattern in patterns for path in glob.glob(pattern)}  # noqa: PTH207
    return sorted(filter(VERSION.fullmatch, versions), key=lambda version: [*map(int, version.split("."))])


def _check_settings(settings: Mapping[str, Any]) -> None:
    directory = settings.get("build")
    if settings.get("version") is not None and directory is not None:
        raise SettingError("build", "set either version or build, not both")
    if directory is not None and not _is_path(directory):
        raise SettingError("build", f"build must be a path with a slash, such as ./out, not {directory!r}")
    for name in ("version", "upgrade_to"):
        value = settings.get(name)
        is_release = isinstance(value, str) and VERSION.fullmatch(value)
        if not (value in (None, MACHINE) or is_release or _is_path(value)):
            raise SettingError(
                name,
                f'{name} must be a release in quotes, such as "16.4", the word {MACHINE}, '
                f"or a path with a slash, such as ./out, not {value!r}",
            )
    first = _first_choice(settings)
    if first == settings.get("upgrade_to"):
        server = "the machine's own server" if first == MACHINE else first
        raise SettingError(
            "upgrade_to", f"the nodes already start with {server}: set version to an older one"
        )


def _first_choice(settings: Mapping[str, Any]) -> str:
    return str(settings.get("version") or settings.get("build") or MACHINE)


def _is_path(value: object) -> bool:
    """Without a slash, a batch would not recognize the value as a path, and would miss changes to the build."""
    return isinstance(value, str) and "/" in value and "\0" not in value


def _resolve(directory: str) -> Path:
    return Path(os.path.realpath(os.path.expanduser(directory)))  # noqa: PTH111 - pathlib raises errors for some strings


def _not_a_directory(directory: str) -> str:
    hint = "" if directory.startswith(("/", "~")) else ": a relative path starts at the working directory"
    return f"{_resolve(directory)} is not a directory{hint}"


def _version_command(system: str, path: str) -> list[str]:
    return ["sh", "-c", SOURCES[system].version_script, "sh", path]


def _version_in(output: bytes, path: str) -> str:
    """Return the version in a program's output. A development build may print words instead of a number."""
    text = output.decode(errors="replace").replace(path, "").strip()
    version = _PRINTED_VERSION.search(text)
    return version[0] if version else text.partition("\n")[0]


def _own_server(system: str) -> str | None:
    """Return the path of this host's own server program, if it has one."""
    source = SOURCES[system]
    program = source.programs[0]
    packaged = glob.glob(f"{source.debian_directory}/{program}") if source.debian_directory else []  # noqa: PTH207
    path = find_newest(packaged) or shutil.which(program, path=search_path())
    return None if path and Path(path).resolve().name == source.namesake else path


def _check_any(system: str, *, with_releases: bool) -> Check:
    own = _own_server(system)
    versions = _versions(system) if with_releases else []
    releases = (f"version {version}" for version in versions if installed(system, version))
    builds = [*filter(None, [own]), *releases]
    detail = ", ".join(builds) or f"no {SOURCES[system].programs[0]}: {how_to_install(system)}"
    return Check(system, bool(builds), detail, program=own)


def _check_choice(system: str, choice: str) -> Check:
    """Check the build that one value of `version` or `upgrade_to` selects."""
    if _is_path(choice):
        exists = _resolve(choice).is_dir()
        return Check(system, exists, choice if exists else _not_a_directory(choice), program=choice)
    own = _own_server(system)
    version = choice
    if choice == MACHINE:
        version = "" if own else SOURCES[system].default
    if version and installed(system, version):
        return Check(system, True, f"version {version}")
    if choice == MACHINE or (own and _own_version(system, own) == version):
        return _check_any(system, with_releases=False)
    return Check(system, False, f"no {system} {version}: {how_to_install(system, version)}")


def _own_version(system: str, path: str) -> str:
    try:
        command = _version_command(system, path)
        result = subprocess.run(command, capture_output=True, timeout=_VERSION_S, check=False)
    except subprocess.TimeoutExpired:
        return ""
    return _version_in(result.stdout, path)


def _look_up(system: str, version: str) -> Release | AckedError | None:
    """Return a release, None if it is not installed, or the error to raise when the release is first used."""
    try:
        return installed(system, version)
    except AckedError as error:
        return error


async def _copy(directory: Path, machine: Machine, remote: str) -> None:
    archive = f"{remote}.tar"
    with tempfile.NamedTemporaryFile() as packed:
        await asyncio.to_thread(_pack, directory, packed.name, remote)
        await machine.put(Path(packed.name), archive)
    await output_of(machine, "mkdir", "-p", remote)
    options = ("--no-same-owner", "--same-permissions", f"--file={archive}", f"--directory={remote}")
    result = await machine.run(["tar", "--extract", *options], timeout_s=_UNPACK_S)
    if result.returncode != 0:
        reason = result.stderr.decode(errors="replace").strip()
        raise NodeError(f"{machine.name} cannot unpack {directory}: {reason}")
    await output_of(machine, "rm", archive)


def _pack(directory: Path, archive: str, remote: str) -> None:
    """Pack a build as a tar file. Its permissions and embedded paths are adjusted for use at `remote`."""
    from_conda = (directory / "conda-meta").is_dir()
    with tarfile.open(archive, "w") as tar:
        for path in (directory, *sorted(directory.rglob("*"))):
            if (member := tar.gettarinfo(path, str(path.relative_to(directory)))) is None:
                continue  # a socket
            data = path.read_bytes() if member.isfile() else b""
            if from_conda:
                data = _relocate(data, bytes(directory), os.fsencode(remote))
            member.mode = public_mode(member.mode)
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))


def _relocate(data: bytes, old: bytes, new: bytes) -> bytes:
    """Replace the install path that conda wrote into a file. In binaries, conda pads the path with zero bytes."""

    def padded(string: re.Match[bytes]) -> bytes:
        moved = string[0].rstrip(b"\0").replace(old, new)
        return moved.ljust(len(string[0]), b"\0") if len(moved) < len(string[0]) else string[0]

    return re.sub(re.escape(old) + rb"[^\0]*\0+", padded, data) if b"\0" in data else data.replace(old, new)
