"""Helpers that tests, benchmarks and the targets of the Makefile import."""
