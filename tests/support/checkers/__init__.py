"""Scripted runs and independent models for tests of the checkers."""
