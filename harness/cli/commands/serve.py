"""Show the site of all nights and runs live, on this host only.

A FOLDER holds nights or runs; the default is `nights` and `runs`. Every page shows the runs as they are at that
moment. Ctrl-C ends the server.
"""

import contextlib
from pathlib import Path

import click

from harness.cli import indexes, options
from harness.cli.display import print_result
from harness.site.serving import SiteServer
from harness.verdict import ExitCode


@click.command(help=__doc__)
@indexes.folders
@click.option("--port", type=click.IntRange(0, 65535), default=8400, help="The port; 0 chooses a free one.")
@indexes.rebuild
@options.trust
@options.as_json
def command(*, folders: tuple[Path, ...], port: int, rebuild: bool, trust: bool, as_json: bool) -> int:
    server = SiteServer(indexes.refreshed(folders, anew=rebuild), port, trust=trust)
    with server, contextlib.suppress(KeyboardInterrupt):
        for line in server.site.damaged:
            indexes.warn(f"skipped: {line}")
        print_result({"url": server.url}, [f"serving {server.url} until Ctrl-C"], as_json=as_json)
        server.serve_forever()
    return ExitCode.HOLDS
