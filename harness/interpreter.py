"""Builds the command lines of child Python processes, so that they never import from the working directory.

Acked often runs as root in a directory that contains other people's files. A plain `python -m` or `python -c`
would execute a file such as `selectors.py` or `msgspec.py` from that directory.
"""

import os
import sys
from enum import Enum


class Imports(Enum):
    """What a child process may import besides the standard library. Each value is a tuple of Python options."""

    NOTHING = ("-I", "-S")
    ONLY_GIVEN = ("-P", "-S")
    """Only the PYTHONPATH that the caller sets. Python starts faster, because it reads no .pth files."""
    GIVEN = ("-P",)
    """The installed packages, and the PYTHONPATH that the caller sets."""
    INSTALLED = ("-P", "-E") if os.geteuid() == 0 else ("-P",)
    """The installed packages, and the user's PYTHONPATH unless the user is root."""


def command(*arguments: str, imports: Imports = Imports.INSTALLED, python: str = sys.executable) -> list[str]:
    """Return the argv that starts Python with these arguments."""
    return [python, *imports.value, *arguments]
