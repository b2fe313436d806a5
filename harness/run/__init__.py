"""Executes one run: starts the system, runs clients while injecting faults, and reads the final state.

Start with `lifecycle`, which calls the phases in order.
"""
