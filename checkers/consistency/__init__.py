"""Checkers that need a whole run, with its contract, faults and reports. Each file holds one checker."""
