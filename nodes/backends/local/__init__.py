"""Machines of kind local: real processes, each machine a set of Linux namespaces joined by a bridge."""

from nodes.backends.local.backend import LocalCluster, LocalMachines

__all__ = ["LocalCluster", "LocalMachines"]
