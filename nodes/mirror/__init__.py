"""The file mirror, which replicates a directory between two servers for an application that has no replication.

The two servers are called *sides*, and each is the other's *peer*. The primary side runs the application on a FUSE
mount and streams every file change to the secondary side. A third machine, the *witness*, arbitrates failover.

The mirror needs the standard library, mfusepy and `nodes.reference.wire`, but not the harness. Read in this order:

- `side`, `flush_rules`: all decisions about roles and flushes, without I/O.
- `files`: the file operations that both sides perform.
- `mount`, `primary`, `secondary`: the path of a change from the application to the secondary's disk.
- `server`: the threads that act on the decisions.
"""
