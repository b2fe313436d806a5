"""Generates histories from a seed, either valid or with a planted anomaly, for tests and benchmarks."""
