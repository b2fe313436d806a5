"""The entry point of `acked` and of `python -m harness`.

It installs the signal handler before any slow import, so that an early Ctrl-C ends without a traceback.
"""

import gc
import os
import sys


def main() -> None:
    """Run the command line and exit with its exit code."""
    if sys.platform != "linux":
        sys.stderr.write("acked: Acked needs Linux. Run it in a virtual machine or a container.\n")
        sys.exit(3)
    from harness.run import signals

    signals.take()
    gc.set_threshold(20_000)  # imports create long-lived objects, so frequent collections would free nothing
    args = sys.argv[1:]
    try:
        from harness.cli import command_line, streams

        output = streams.install()
        code = command_line.main(args)
    except KeyboardInterrupt:  # the signal interrupted the imports, so repeat them
        from harness.cli import command_line, streams

        output = streams.install()
        code = command_line.interrupted(args)
    signals.block()
    gc.freeze()  # skip the slow garbage collection at exit
    status = command_line.exit_status(args, streams.finish(code, output))
    # Importing harness.tasks would slow down `--help`, so use it only if it is already loaded.
    tasks = sys.modules.get("harness.tasks")
    if tasks and tasks.stuck:
        os._exit(status)
    sys.exit(status)


def preload(system: str, backend: str) -> None:
    """Import what `acked run` needs for a system and a backend. The fork server of a batch calls this function."""
    from harness.cli import command_line

    command_line.preload(system, backend)


if __name__ == "__main__":
    if not sys.flags.safe_path and f"{sys.path[0]}/harness/__main__.py" != __file__:
        del sys.path[0]  # remove the working directory, which `python -m` adds to the path
    main()
