"""What this host can do. A test names what it needs with `pytest.mark.needs`, and is skipped without it.

A need is a capability of the table below, or the name of a program. The trials use none of Acked's code, so that a
defect in Acked fails a test and does not skip it.
"""

import functools
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from typing import NamedTuple

from tests.support.compose import IMAGE

_PATH = f"{os.environ.get('PATH', os.defpath)}:/usr/local/sbin:/usr/sbin:/sbin"
_NOBODY = "setpriv --reuid=65534 --regid=65534 --clear-groups"
_NETWORK = (
    "-nmpf --mount-proc sh -ec 'ip link add type bridge; ip link add type veth; nft add table bridge t'"
)


class Capability(NamedTuple):
    """`trial` is a shell script that succeeds if the host has the capability. The trials of `needs` run first."""

    trial: str
    why_not: str
    needs: tuple[str, ...] = ()


def _release(name: str, version: str) -> Capability:
    system = name.lower()
    return Capability(
        'for top in "$ACKED_RELEASES" /var/cache/acked/releases "${XDG_CACHE_HOME:-$HOME/.cache}/acked/releases"\n'
        f'do test ! -e "$top/{system}-{version}" || exit 0; done; false',
        f"{name} is not installed: run `acked system install {system} {version}`",
    )


CAPABILITIES = {
    "other users": Capability(
        f"touch f; chown 65534 f; {_NOBODY} true", "this user can't act as another one"
    ),
    "device files": Capability("mknod zero c 1 5", "this user can't make device files"),
    "extents": Capability(
        "echo >f; filefrag -e f | grep 'extents* found'",
        "the file system of TMPDIR has no extents",
        ("filefrag",),
    ),
    "machines": Capability(
        f"unshare {_NETWORK} || unshare -Ur {_NETWORK}",
        "this host refuses namespaces with a bridge and a firewall",
        ("ip", "nft"),
    ),
    "user namespaces": Capability(
        f"cd /; $({_NOBODY} echo {_NOBODY}) unshare -Ur {_NETWORK}",
        "this host refuses namespaces to ordinary users",
        ("machines",),
    ),
    "privileged machines": Capability(
        f"grep -q 4294967295 /proc/self/uid_map; unshare {_NETWORK}",
        "machines can't have mounts and users of their own here",
        ("machines", "other users"),
    ),
    "power cuts": Capability(
        "test -e /dev/loop-control; mkfs.ext4 -q disk 8M; mkdir top\n"
        "unshare -m sh -c 'mount -t devtmpfs dev /dev; mount -o loop disk top'",
        "this host has no loop devices",
        ("privileged machines", "mkfs.ext4"),
    ),
    "FUSE": Capability(": <>/dev/fuse", "this host has no FUSE", ("privileged machines", "fusermount3")),
    "disk faults": Capability(
        "mkdir top; unshare -m sh -ec 'mount -t tracefs trace top; test -d top/events/syscalls'",
        "this kernel can't trace system calls",
        ("power cuts", "FUSE"),
    ),
    "SSH hosts": Capability(
        "unshare --time true",
        "this kernel has no time namespaces",
        ("power cuts", "sshd", "ssh-keygen", "sudo"),
    ),
    "PostgreSQL": Capability(
        "ls /usr/lib/postgresql/*/bin/initdb", "PostgreSQL is not installed", ("other users",)
    ),
    "MongoDB": _release("MongoDB", "8.3.7"),
    "MySQL": _release("MySQL", "8.4.2"),
    "Valkey": _release("Valkey", "9.1.0"),
    "PostgreSQL 15.4": _release("PostgreSQL", "15.4"),
    "PostgreSQL 15.8": _release("PostgreSQL", "15.8"),
    "Redis 6.2": _release("Redis", "6.2.6"),
    "Redis 7.2": _release("Redis", "7.2.4"),
    "Compose": Capability(
        f"test -e {shlex.quote(str(IMAGE))}",
        "the Compose examples have no image: run `.ci/host compose`",
        ("dockerd",),
    ),
    "oracles": Capability('test -n "$ACKED_ORACLES"', "ACKED_ORACLES names no histories with known verdicts"),
}


@functools.cache
def lacks(need: str) -> str | None:
    """Return why this host can't meet a need, or None."""
    if (capability := CAPABILITIES.get(need)) is None:
        return None if shutil.which(need, path=_PATH) else f"{need} is not installed"
    if why := next(filter(None, map(lacks, capability.needs)), None):
        return why
    env = os.environ | {"PATH": _PATH, "PYTHON": sys.executable}
    with tempfile.TemporaryDirectory() as directory:
        done = subprocess.run(
            ["sh", "-ec", capability.trial], cwd=directory, env=env, capture_output=True, check=False
        )
    return capability.why_not if done.returncode else None
