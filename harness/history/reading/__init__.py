"""Reads the history that a run recorded."""
