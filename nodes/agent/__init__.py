"""The agent, which runs processes and injects faults on a machine on behalf of the harness.

The module `service` operates one machine. For local machines, the harness calls it in-process. The other modules
run the same service on a remote host. There the agent keeps running if its SSH connection breaks, and it undoes
all faults if the harness does not reconnect.

The agent needs only Python 3.11. It may import only the standard library and the modules that are uploaded with
it (see `nodes.backends.ssh.channel`).
"""
