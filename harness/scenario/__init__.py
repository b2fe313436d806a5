"""Scenarios, which describe runs: their YAML format and validation, and the built-in and generated scenarios."""
