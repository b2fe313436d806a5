"""The one way to start another Python. That Python never imports a module from the working directory.

Acked often runs as root, in a directory that holds other people's files. A plain `python -m` or `python -c` would
run a `selectors.py` or a `msgspec.py` there.
"""

import os
import sys
from enum import Enum


class Imports(Enum):
    """What a child may import besides the standard library. Each value holds Python's options for that."""

    NOTHING = ("-I", "-S")
    GIVEN = ("-P",)
    """The installed packages, and the PYTHONPATH that the caller sets."""
    INSTALLED = ("-P", "-E") if os.geteuid() == 0 else ("-P",)
    """The installed packages. The user's PYTHONPATH counts too, except for root."""


def command(*arguments: str, imports: Imports = Imports.INSTALLED, python: str = sys.executable) -> list[str]:
    """Return the argv that starts Python with these arguments."""
    return [python, *imports.value, *arguments]
