"""Implements `acked verify`, which runs each mode in each fault scenario, and `acked system check`."""
