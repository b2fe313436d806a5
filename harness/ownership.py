"""Records which files Acked made in a folder of results, so that pruning removes no others.

The folder has a manifest, `acked-files.txt`. Its first line is the folder's name, so a copy under another name is
the user's. Each further line names a file *before* Acked creates it, so the manifest of a killed run is complete.
A manifest holds only names, so it stays true when a cache or an archive restores the folder.
"""

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

FILE = "acked-files.txt"

_CONTENTS = "/*"
_PART = re.compile(r"(?<![^/])\.([^/]+)\.part$")
"""The temporary name under which `harness.files` writes a file."""

_recording: set[Path] = set()
"""The folders in which this process records what it creates."""


def begin(folder: Path) -> None:
    """Record from now on what this process creates in a folder that Acked made. Raises OSError."""
    folder = folder.resolve()
    _recording.add(folder)
    manifest = folder / FILE
    if not manifest.exists() or not manifest.stat().st_size:
        try:
            _append(manifest, f"{_line(folder.name)}\n{_line(manifest.name)}")
        except OSError:  # on a full disk, an empty manifest would keep the folder for ever
            manifest.unlink(missing_ok=True)
            raise


def resume(path: Path) -> None:
    """Record from now on in the manifest that covers the folder `path`, if there is one."""
    path = path.resolve()
    for folder in (path, *path.parents):
        if _read(folder) and path in Manifest(folder):
            _recording.add(folder)
            return


def claim(path: Path, *, contents: bool = False) -> Path:
    """Enter a file or a folder that is about to be created, and return its path. Raises OSError.

    With `contents`, everything that will be in the folder is Acked's too. A file that exists keeps its owner.
    Nothing is entered outside the folders that this process has begun or resumed.
    """
    if _recording and not os.path.lexists(path):
        real = path.resolve()
        if folder := next((each for each in real.parents if each in _recording), None):
            _append(folder / FILE, "\n" + _line(real.relative_to(folder)) + _CONTENTS * contents)
    return path


class Manifest:
    """What Acked made in `folder`. `original` is false if the folder has no manifest, is a copy, or was renamed.

    A manifest may come from elsewhere, so its lines are only compared with what the folder holds.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        name, *lines = _read(folder).split("\n")
        self._lines = set(lines)
        self.original = bool(name) and name == _line(folder.name) and not folder.is_symlink()
        folders = {line.rpartition("/")[0] for line in self._lines}
        self._lines.update(str(each) for folder in map(Path, folders) for each in (folder, *folder.parents))

    def __contains__(self, path: Path) -> bool:
        line = _line(path.relative_to(self.folder))
        entered = line in self._lines or _PART.sub(r"\1", line) in self._lines
        return (entered or path == self.folder) and not path.is_symlink()

    def foreign(self, path: Path) -> list[Path]:
        """Return what Acked did not make at or below `path`."""
        return [each for each, own in self._walk(path) if not own]

    def remove(self, path: Path) -> None:
        """Remove what Acked made at or below `path`. A folder with foreign files stays. Raises OSError."""
        for each in [each for each, own in self._walk(path) if own]:
            with contextlib.suppress(FileNotFoundError):
                if not each.is_dir() or each.is_symlink():
                    each.unlink()
                elif not any(each.iterdir()):
                    each.rmdir()

    def _walk(self, path: Path, *, own: bool = False) -> Iterator[tuple[Path, bool]]:
        """Yield each path, and whether Acked made it. The order lets an interrupted removal be repeated."""
        if not own and path not in self:
            yield path, False
            return
        if path.is_dir() and not path.is_symlink():
            own = own or _line(path.relative_to(self.folder)) + _CONTENTS in self._lines
            manifest = inner if not own and (inner := Manifest(path)).original else self
            with contextlib.suppress(FileNotFoundError):
                for child in sorted(path.iterdir(), key=lambda each: each.name == FILE):
                    yield from manifest._walk(child, own=own)
        yield path, True


def _read(folder: Path) -> str:
    """Return the text of a directory's manifest, or "" if it has none that is a readable, regular file."""
    path = folder / FILE
    with contextlib.suppress(OSError):
        if path.is_file() and not path.is_symlink():
            return path.read_text("ascii", "replace")
    return ""


def _line(path: Path | str) -> str:
    return quote(os.fsencode(path))


def _append(manifest: Path, text: str) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
    with os.fdopen(os.open(manifest, flags, 0o666), "w") as file:
        file.write(text)
