"""The commands of `acked`, one module each. `harness.cli.command_line` lists them by group.

The module `name.py` implements `acked name`, and its docstring is the help text. It must define a click command
named `command`, which returns the exit code. A module is imported only when its command is invoked.
"""
