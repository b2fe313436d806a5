"""The one way to start another Python. That Python never imports a module from the working folder.

Acked often runs as root, in a folder that holds other people's files. A plain `python -m` or `python -c` would
run a `selectors.py` or a `msgspec.py` there.
"""

import os
import subprocess
import sys
from enum import Enum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from multiprocessing.context import ForkServerContext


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


def forkserver() -> "ForkServerContext":
    """Return the context for pools of processes. Its server and its resource tracker start like `command`."""
    from multiprocessing import get_context, util

    # multiprocessing has no public way to give these two an option, and -E disables PYTHONSAFEPATH.
    inherited = vars(subprocess)["_args_from_interpreter_flags"]
    vars(util)["_args_from_interpreter_flags"] = lambda: [*inherited(), *Imports.INSTALLED.value]
    return get_context("forkserver")
