"""The backend `local`, which runs real processes on this host. Each machine is a set of Linux namespaces."""
