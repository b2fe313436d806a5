"""Finds the commit of Acked, and of the source of a system."""

import functools
import hashlib
import json
import re
import subprocess
from importlib import metadata
from pathlib import Path

_STATUS = ("git", "--no-optional-locks", "status", "--porcelain=v2", "--branch", "--untracked-files=no")
_DIFF = ("git", "--no-optional-locks", "diff-index", "--patch", "--binary", "--submodule=diff", "HEAD", "--")


def of_checkout(folder: Path) -> str:
    """Return the commit of the Git checkout around `folder`, or "". Changes add "-dirty" and their hash."""

    def git(argv: tuple[str, ...]) -> bytes:
        return subprocess.run(argv, cwd=folder, capture_output=True, timeout=30, check=True).stdout

    try:
        status = git(_STATUS)
        dirty = any(not line.startswith(b"#") for line in status.splitlines())
        changes = f"-dirty-{hashlib.sha256(git(_DIFF)).hexdigest()[:6]}" if dirty else ""
    except (OSError, subprocess.SubprocessError):
        return ""
    commit = re.search(rb"^# branch\.oid ([0-9a-f]{12})", status, re.MULTILINE)
    return commit[1].decode() + changes if commit else ""


@functools.cache
def of_acked() -> str:
    """Return the commit that Acked runs from or was installed from, or "" for a release."""
    top = Path(__file__).parents[2]
    if (top / ".git").exists():
        return of_checkout(top)
    origin = json.loads(metadata.distribution("acked").read_text("direct_url.json") or "{}")
    return str(origin.get("vcs_info", {}).get("commit_id", ""))[:12]
