"""The command-line interface, which is the only package that prints. The commands are in `commands/`."""
