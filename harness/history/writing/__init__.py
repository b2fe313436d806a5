"""Exports a history in Jepsen's formats. Start with `write`."""
