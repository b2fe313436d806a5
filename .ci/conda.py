"""Installs a package from conda-forge into a directory: python .ci/conda.py PACKAGE DIRECTORY."""

import asyncio
import os
import sys

import rattler


async def _install(wanted: str, prefix: str) -> None:
    sys.stderr.write(f"Installing {wanted} from conda-forge\n")
    records = await rattler.solve(["conda-forge"], [wanted], virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, prefix, show_progress=False)


asyncio.run(_install(*sys.argv[1:]))
# rattler's threads may still be calling into Python, and would crash the interpreter's normal shutdown.
os._exit(0)
