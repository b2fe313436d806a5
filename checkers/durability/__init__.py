"""Decides whether the contract permits the loss of an acknowledged write, and explains why."""
