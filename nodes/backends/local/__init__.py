"""The backend `local`, which runs real processes on this host. Each machine is a set of Linux namespaces."""

from nodes.backends.local.backend import LocalBackend, LocalCluster

__all__ = ["LocalBackend", "LocalCluster"]
