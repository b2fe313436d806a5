"""The sample configuration files that are installed on this host, and what their own servers make of them.

The releases of Valkey and MySQL on conda-forge have no sample. Valkey gets that of Redis. For MySQL, a sample is
written into the current directory, with the default values that the server lists.
"""

import re
import shlex
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from nodes.agent.linux.programs import search_path
from nodes.systems import releases
from nodes.systems.sources import SOURCES

_SANDBOX = """
for top in /run /var/lib /var/log; do mount -t tmpfs scratch $top; done
mkdir -m 777 /run/conf.d /var/lib/redis /var/lib/mysql
cd /run
cat > sample.conf
exec setpriv --reuid=65534 --regid=65534 --clear-groups "$@"
"""
"""Samples name the host's directories, so a server gets empty ones in their place, and runs as `nobody`."""


class Family(NamedTuple):
    """The servers that share a syntax."""

    samples: tuple[str, ...]
    """Patterns for the paths of Debian's samples."""
    commented: str
    """The pattern of a comment that may be a setting. The server decides whether it is one."""
    dry_run: str
    """The arguments with which the server validates `/run/sample.conf`, and exits."""
    success: str = ""
    """The output that shows success. If this is empty, the exit status does."""


_POSTGRESQL = Family(
    ("etc/postgresql/*/main/postgresql.conf", "usr/share/postgresql/*/postgresql.conf.sample"),
    r"#[a-z_]+ = .*",
    "-C port -D /run --config-file=/run/sample.conf",
)
_MARIADB = Family(
    (
        "etc/mysql/mariadb.cnf",
        "etc/mysql/mariadb.conf.d/*-server.cnf",
        "etc/mysql/mariadb.conf.d/*-galera.cnf",
        "usr/share/m*/wsrep.cnf",
    ),
    r"# ?[a-z][\w-]+ *(=.*)?",
    "--defaults-file=/run/sample.conf --datadir=/var/lib/mysql --help --verbose",
)
_MYSQL = _MARIADB._replace(
    dry_run="--defaults-file=/run/sample.conf --datadir=/var/lib/mysql --validate-config"
)
_REDIS = Family(
    ("etc/redis/redis.conf",),
    r"# {0,3}([a-z]+[-_][\w-]+ .*|[a-z]+( \S+){1,2}|(user|bind|save) .*)",
    "/run/sample.conf --daemonize no --supervised no --logfile '' --port 0 --unixsocket ''",
    "Configured to not listen anywhere|Failed to configure TLS",
)
_FAMILIES = {
    "postgresql": _POSTGRESQL,
    "mariadb": _MARIADB,
    "mysql": _MYSQL,
    "redis": _REDIS,
    "valkey": _REDIS,
}


class Setting(NamedTuple):
    """A commented line of a sample. `index` counts from 0."""

    sample: Path
    index: int
    text: str


class Server(NamedTuple):
    """Debian's build of a system, or an installed release."""

    system: str
    version: str = ""

    def samples(self) -> list[Path]:
        if self.system == "mysql":
            return [self._write_defaults()]
        own = sorted(self._directory().glob("share/postgresql.conf.sample")) if self.version else []
        patterns = _FAMILIES[self.system].samples
        return own or [path for pattern in patterns for path in sorted(Path("/").glob(pattern))]

    def settings(self, sample: Path) -> list[Setting]:
        lines = enumerate(sample.read_text().split("\n"))
        pattern = re.compile(_FAMILIES[self.system].commented)
        return [Setting(sample, index, line.lstrip("# ")) for index, line in lines if pattern.fullmatch(line)]

    def accepts(self, text: str) -> bool:
        """Return whether the server's program finds no error in a file. It runs without a network."""
        family = _FAMILIES[self.system]
        done = self._run(family.dry_run, text)
        return bool(re.search(family.success, done.stdout)) if family.success else done.returncode == 0

    def accepted(self, settings: Sequence[Setting]) -> list[Setting]:
        """Return the settings of one sample that the server accepts. Tries them together, then in halves."""
        if not settings or self.accepts(switch_on(settings[0].sample, settings)):
            return list(settings)
        middle = len(settings) // 2
        return self.accepted(settings[:middle]) + self.accepted(settings[middle:]) if middle else []

    def _write_defaults(self) -> Path:
        listing = self._run("--no-defaults --datadir=/var/lib/mysql --help --verbose").stdout
        defaults = re.findall(r"^(?!help|verbose)([a-z][\w-]+) +(\S+)$", listing, re.MULTILINE)
        sample = Path("defaults.cnf")
        sample.write_text(
            "[mysqld]\nport = 3306\n" + "".join(f"#{name} = {value}\n" for name, value in defaults)
        )
        return sample

    def _run(self, arguments: str, text: str = "") -> subprocess.CompletedProcess[str]:
        isolated = ("unshare", "--net", "--mount", "--pid", "--kill-child", "sh", "-ec", _SANDBOX, "sh")
        return subprocess.run(
            [*isolated, self._program(), *shlex.split(arguments)],
            input=text,
            env={"PATH": search_path()},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    def _program(self) -> str:
        name = SOURCES[self.system].programs[0]
        if self.version:
            return f"{self._directory()}/bin/{name}"
        packaged = [str(path) for path in Path("/usr/lib/postgresql").glob(f"*/bin/{name}")]
        return releases.find_newest(packaged) or name

    def _directory(self) -> Path:
        return Path(releases.installed(self.system, self.version).directory)


def switch_on(sample: Path, settings: Sequence[Setting]) -> str:
    """Return the text of a sample in which these settings are no longer comments."""
    lines = sample.read_text().split("\n")
    for setting in settings:
        lines[setting.index] = setting.text
    return "\n".join(lines)
