"""Runs a changed copy of the adapter that `acked system new` creates, on real processes."""

import subprocess
import sys
from pathlib import Path

SYSTEM = "./mine/system.py:MineSystem"


def run_new_adapter(
    directory: Path, code: str, *command: str, fault: str = "pause: {}"
) -> subprocess.CompletedProcess[str]:
    """Append `code` to the adapter, and run `command`. By default, run a scenario with `fault` on the primary."""

    def acked(*args: str) -> subprocess.CompletedProcess[str]:
        argv = [sys.executable, "-m", "harness", *args]
        return subprocess.run(argv, cwd=directory, capture_output=True, text=True, check=False, timeout=200)

    acked("system", "new", "mine")
    with (directory / "mine/system.py").open("a") as file:
        file.write(code)
    (directory / "s.yaml").write_text(
        f"name: s\nsystem: {SYSTEM}\nmode: async\nworkload: {{name: append, rate: 50}}\ntime_limit_s: 3\n"
        f"faults: [{{{fault}, target: primary, at_s: 0.5, for_s: 2}}]\n"
    )
    return acked(*command or ("run", "s.yaml"))
