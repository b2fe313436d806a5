"""Generates scenarios from seeds, for `acked fuzz` and `acked nightly`."""
