"""Generates the scenario `combinations`, and the plans of `acked fuzz` for real servers.

A hand-written scenario fixes its fault, its target and its duration, so it misses a bug that needs one of them to
be different. This package crosses such choices instead. It does no I/O, and the same seed gives the same rounds.

1. `table` defines the choices, and which of their combinations stay within a mode's guarantee.
2. `covering` puts these combinations in an order that covers all pairs of values first, and then the triples.
3. `rounds` turns one combination into the steps of a round.
4. `runs` divides the time limit among runs, and builds their scenarios.
"""
