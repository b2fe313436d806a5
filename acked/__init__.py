"""The two ways into Acked: the command `acked`, and the pytest plug-in.

Acked's other packages have common names, so a user's module can shadow one of them. This package notices that
before it imports them.
"""

import importlib.util
import os

_PACKAGES = ("harness", "nodes", "checkers", "faults")


def shadowing() -> str | None:
    """Return one line of advice if Python finds another module in place of one of Acked's packages."""
    home = os.path.realpath(f"{__path__[0]}/..")
    for name in _PACKAGES:
        spec = importlib.util.find_spec(name)
        if spec and spec.origin and os.path.realpath(f"{spec.origin}/../..") != home:
            remedy = "rename it, or keep its folder off Python's path"
            return f"{spec.origin.removesuffix('/__init__.py')!r} shadows Acked's package {name}: {remedy}"
    return None


def main() -> None:
    """Run the command line and exit with its exit code."""
    if error := shadowing():
        import json
        import sys

        sys.stderr.write(f"acked: {error}\n")
        if "--json" in sys.argv:
            sys.stdout.write(json.dumps({"verdict": "error", "error": error, "exit_code": 64}) + "\n")
        sys.exit(64)
    from harness.__main__ import main

    main()
