"""Helpers for tests of the simulated backend."""
