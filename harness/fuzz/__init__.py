"""Fuzzing: generates scenarios and searches their runs for violations."""
