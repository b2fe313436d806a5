"""The parts from which a Linux host builds a machine: namespaces, a file system and supervised processes.

This package is sent to remote hosts with the agent. It may import only the standard library and the modules
`draws`, `errors` and `tasks` of the harness.
"""
