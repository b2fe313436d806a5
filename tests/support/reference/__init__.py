"""Helpers for tests of the reference store."""
