"""Checkers of what reads return, of transaction isolation, and of the recovery and convergence of the nodes."""
