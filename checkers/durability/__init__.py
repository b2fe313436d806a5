"""Decides whether a system's guarantees permit the loss of an acknowledged write, and explains why."""
