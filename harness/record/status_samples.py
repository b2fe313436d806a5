"""What each node said about itself while the run went on. This works for any system, also one without reports."""

from pathlib import Path

from harness.api.observer import StatusSample
from harness.history import json_lines

FILE = "status.jsonl"


def read(folder: Path) -> tuple[StatusSample, ...]:
    """Return the samples in the order of time. Raises DamagedError if the file is damaged."""
    path = folder / FILE
    return tuple(sample for _, sample in json_lines.read(path, StatusSample)) if path.exists() else ()
