"""Loads modified copies of the reference store (Acked's own database), and packs source code for remote machines.

The harness's own process runs the store's clients, and also its nodes if they are simulated. To use a modified
store in that process, such as one with a planted bug, `load` imports the modified copy under a new package name.

`pack` builds a zip file for a machine that cannot read the harness's files. The file includes bytecode, because
compiling takes most of a node's startup time on a slow machine. Other versions of Python ignore the bytecode.
"""

import hashlib
import importlib
import importlib.util
import io
import marshal
import sys
import zipfile
from collections.abc import Iterable, Mapping
from importlib.machinery import SOURCE_SUFFIXES, FileFinder, ModuleSpec, SourceFileLoader
from importlib.util import module_from_spec
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, NamedTuple

STORE = "nodes.reference"
OWN_CODE = str(Path(__file__).parents[1])
"""The directory that contains the unchanged store."""


class _RenamingLoader(SourceFileLoader):
    """Loads the store's modules under another package name, and rewrites their imports to match."""

    def get_code(self, fullname: str) -> CodeType:
        package = fullname.partition(".")[0]
        source = self.get_data(self.path).decode().replace(STORE, package)
        return compile(source, self.path, "exec", dont_inherit=True)


def load(code: str, module: str) -> ModuleType:
    """Import `module` from the copy of `nodes/reference` that is under the directory `code`.

    The module is cached for the life of the process, even if the directory changes.
    """
    if code == OWN_CODE:
        return importlib.import_module(f"{STORE}.{module}")
    package = f"store_{hashlib.sha256(code.encode()).hexdigest()[:16]}"
    if package not in sys.modules:
        _make_package(package, Path(code, *STORE.split(".")))
    return importlib.import_module(f"{package}.{module}")


def _make_package(name: str, directory: Path) -> None:
    details: Any = (_RenamingLoader, SOURCE_SUFFIXES)
    sys.path_importer_cache[str(directory)] = FileFinder(str(directory), details)
    spec = ModuleSpec(name, _RenamingLoader(name, str(directory / "__init__.py")), is_package=True)
    spec.submodule_search_locations = [str(directory)]
    sys.modules[name] = module_from_spec(spec)


class Package(NamedTuple):
    """A zip file of source code. `name` is a hash of the sources and of the bytecode version."""

    name: str
    data: bytes


def pack(root: Path, wanted: Iterable[str], more: Mapping[str, bytes] | None = None) -> Package:
    """Build a zip file of Python sources.

    `wanted` lists files and directories relative to `root`. `more` maps additional file names to their content.
    """
    paths = (root / name for name in wanted)
    files = (file for path in paths for file in (path.glob("*.py") if path.is_dir() else [path]))
    sources = {str(path.relative_to(root)): path.read_bytes() for path in sorted(files)}
    sources.update(more or {})
    digest = hashlib.sha256(importlib.util.MAGIC_NUMBER)
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for name, content in sources.items():
            digest.update(b"%d %s %d " % (len(name), name.encode(), len(content)) + content)
            # A `ZipInfo` has a fixed date, so the same sources always produce the same zip file.
            archive.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
            cached = importlib.util.cache_from_source(name)
            archive.writestr(zipfile.ZipInfo(cached), _compile(name, content), zipfile.ZIP_DEFLATED)
    return Package(digest.hexdigest()[:16], buffer.getvalue())


def _compile(name: str, source: bytes) -> bytes:
    """Return the content of an unchecked hash-based .pyc file (PEP 552)."""
    header = importlib.util.MAGIC_NUMBER + (1).to_bytes(4, "little") + importlib.util.source_hash(source)
    return header + marshal.dumps(compile(source, name, "exec", dont_inherit=True))
