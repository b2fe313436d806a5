"""The agent, which runs processes and injects faults on a machine on behalf of the harness.

A machine is a set of Linux namespaces with a disk. The module `service` operates one machine. For local machines,
the harness calls that service in-process. On a remote host, the service runs in a server process that survives a
broken SSH connection. That process undoes all faults if the harness does not reconnect.

The agent needs only Python 3.11. It may import only the standard library and the modules that are uploaded with
it (see `nodes.backends.ssh.channel`).
"""
