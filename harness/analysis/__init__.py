"""Computes the verdict of a recorded run."""
