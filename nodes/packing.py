"""Packs source code for a machine that can't see the harness's files.

The package includes bytecode, because on a slow machine compiling takes most of a node's start-up time. A
different version of Python ignores the bytecode.
"""

import hashlib
import importlib.util
import io
import marshal
import zipfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple


class Package(NamedTuple):
    """A zip file of source code. `name` is a hash of the sources and of the bytecode version."""

    name: str
    data: bytes


def pack(root: Path, wanted: Iterable[str], more: Mapping[str, bytes] | None = None) -> Package:
    """Pack the Python files and folders `wanted` below `root`, plus the files in `more`."""
    paths = (root / name for name in wanted)
    files = sorted(file for path in paths for file in (path.rglob("*.py") if path.is_dir() else [path]))
    sources = {str(file.relative_to(root)): file.read_bytes() for file in files}
    sources.update(more or {})
    digest = hashlib.sha256(importlib.util.MAGIC_NUMBER)
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for name, content in sources.items():
            digest.update(b"%d %s %d " % (len(name), name.encode(), len(content)) + content)
            cached = importlib.util.cache_from_source(name)
            for entry, data in ((name, content), (cached, _compiled(name, content))):
                archive.writestr(zipfile.ZipInfo(entry), data, zipfile.ZIP_DEFLATED)  # with a fixed date
    return Package(digest.hexdigest()[:16], buffer.getvalue())


def _compiled(name: str, source: bytes) -> bytes:
    """Return the bytecode of a module as an unchecked, hash-based file (PEP 552)."""
    header = importlib.util.MAGIC_NUMBER + (1).to_bytes(4, "little") + importlib.util.source_hash(source)
    return header + marshal.dumps(compile(source, name, "exec", dont_inherit=True))
