"""Compares the behavior of two commits. `python -m tests.support.compare --help` describes its use."""
