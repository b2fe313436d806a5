"""The backend `local`: real processes, each machine a set of Linux namespaces joined by a bridge."""

from nodes.backends.local.backend import LocalBackend, LocalCluster

__all__ = ["LocalBackend", "LocalCluster"]
