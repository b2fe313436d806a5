"""Backends, which provide the machines of a cluster, and the systems under test that run on those machines."""
