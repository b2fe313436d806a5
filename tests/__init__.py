"""The tests of Acked. `tests.support` contains their helpers."""
