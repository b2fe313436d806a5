"""Computes the verdict of a recorded run or of an imported history."""
