"""Describes the state of the host, so that a test can check that a cluster left nothing behind."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from nodes.agent.linux.programs import find


def until(condition: Callable[[], bool], reason: str, deadline_s: float = 20.0) -> None:
    end = time.monotonic() + deadline_s
    while not condition():
        assert time.monotonic() < end, f"waited {deadline_s:g} s for: {reason}"
        time.sleep(0.01)


def host() -> dict[str, str]:
    """Return what a run could leave behind on the host."""
    commands = {
        "links": [find("ip"), "-o", "link"],
        "named namespaces": [find("ip"), "netns", "list"],
        "firewall": [find("nft"), "list", "ruleset"],
    }
    state = {
        what: subprocess.run(command, capture_output=True, text=True, check=False).stdout
        for what, command in commands.items()
    }
    return {**state, "mounts": Path("/proc/self/mountinfo").read_text()}
