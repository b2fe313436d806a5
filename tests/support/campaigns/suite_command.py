"""Runs a suite that tests Acked itself as a program, with the signal handling and the exit codes of `acked`."""

import sys

import click

from harness.cli import command_line, streams
from harness.run import signals


def main(command: click.Command) -> None:
    """Run the command with the arguments of this process, and exit with its exit code."""
    signals.take()
    output = streams.install()
    code = command_line.main(sys.argv[1:], command)
    signals.block()
    sys.exit(streams.finish(code, output))
