"""Packs source code for a machine that can't see the harness's files.

The package includes bytecode, because on a slow machine compiling takes most of a node's start-up time. A
different version of Python ignores the bytecode.
"""

import hashlib
import importlib.util
import io
import py_compile
import zipfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from harness.scratch import Scratch


class Package(NamedTuple):
    """A zip file of source code. `name` is a hash of the sources and of the bytecode version."""

    name: str
    data: bytes


def pack(root: Path, wanted: Iterable[str], more: Mapping[str, bytes] | None = None) -> Package:
    """Pack the Python files and folders `wanted` below `root`, plus the files in `more`."""
    sources = {str(path.relative_to(root)): path.read_bytes() for path in sorted(_files(root, wanted))}
    sources.update(more or {})
    digest = hashlib.sha256(importlib.util.MAGIC_NUMBER)
    buffer = io.BytesIO()
    with Scratch() as folder, zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in sources.items():
            digest.update(b"%d %s %d " % (len(name), name.encode(), len(content)) + content)
            archive.writestr(_entry(name), content)
            archive.writestr(_entry(importlib.util.cache_from_source(name)), _compiled(folder, name, content))
    return Package(digest.hexdigest()[:16], buffer.getvalue())


def _compiled(folder: Path, name: str, source: bytes) -> bytes:
    """Return the bytecode of a module. Python loads it without checking the source."""
    file, kept = folder / "source.py", folder / "kept.pyc"
    file.write_bytes(source)
    py_compile.compile(
        str(file),
        cfile=str(kept),
        dfile=name,
        doraise=True,
        invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH,
    )
    return kept.read_bytes()


def _entry(name: str) -> zipfile.ZipInfo:
    # A fixed date: the package's name must depend on nothing but the content.
    entry = zipfile.ZipInfo(name, date_time=(1980, 1, 1, 0, 0, 0))
    entry.compress_type = zipfile.ZIP_DEFLATED
    entry.external_attr = 0o644 << 16
    return entry


def _files(root: Path, wanted: Iterable[str]) -> Iterator[Path]:
    for name in wanted:
        path = root / name
        if path.is_dir():
            yield from path.rglob("*.py")
        else:
            yield path
