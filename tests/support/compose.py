"""Runs Acked on Compose files that use the image of the examples."""

import json
from pathlib import Path
from typing import Any

from tests.support.command import acked

ROOT = Path(__file__).parents[2]
CACHE = ROOT / ".cache"
IMAGE = CACHE / "example-image.tar"
REDIS_IMAGE = Path("redis-image.tar")
"""A much smaller substitute for `IMAGE`, which the fixture `redis_image` puts into the working directory."""


def verify(file: Path | str, url: str, *options: str, code: int, image: Path = IMAGE) -> str:
    """Run `acked verify`, check its exit code, and return all its output as one line."""
    deployment = ("--compose", file, "--url", url, "--images", image)
    return acked("verify", *deployment, *options, code=code, separate=True).text


def result_of(test_case: str) -> Any:
    """Return the result of the last attempt at a test case of the latest batch."""
    attempts = Path("runs/latest/test_cases").glob(f"{test_case}*/results.json")
    return json.loads(max(attempts, key=lambda path: path.parent.name).read_text())


def brief_fault(fault):
    """Return steps that inject a fault into `db` for half a second, while writes are acknowledged."""
    return [
        {"wait": "next-write", "within_s": 60, "else": "continue"},
        {**fault, "target": "db", "as": "fault"},
        {"sleep": 0.5},
        {"heal": "fault"},
        {"sleep": 0.5},
    ]
