"""Serves a `LoggedImage` as `fuse_server` serves a `FaultyImage`. Importing this program requires libfuse."""

from pathlib import Path

from nodes.backends.local.fuse_server import serve
from nodes.disk_log.logged_image import LoggedImage


def main(file: str, client: str) -> None:
    """Call `serve` with a new image. Its log is next to the served file, and has the suffix `.blocks`."""
    serve(LoggedImage(Path(file).with_suffix(".blocks")), file, client)
