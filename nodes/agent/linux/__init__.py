"""Builds a machine on a Linux host from namespaces, a file system and supervised processes.

This package is uploaded to remote hosts, so it may import only the standard library and the modules `errors`,
`interpreter`, `randomness` and `tasks` of the harness.
"""
