"""Helpers for tests of the local, SSH and Vagrant backends."""
