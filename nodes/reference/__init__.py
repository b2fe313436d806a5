"""The reference store: a small primary/replica key-value store with a replicated log.

Acked uses the store as an example of a correct system, and tests itself by planting bugs in the store (see
`bugs`). The store needs only the standard library and does not depend on the harness. Read it in this order:

- `rules`: how many copies an acknowledgment requires, and which votes an election requires, in each mode.
- `node`: one cluster member as a state machine. Its roles are in `primary`, `replica` and `election`, and the
  state that the roles share is in `core`.
- `storage` and `wal`: the files on disk, and crash recovery.
- `membership`: how an operator removes a member and adds it again.
- `backup` and `restore`: the format of a backup, and the tool that creates a new cluster from one.
- `server` and `client`: networking.
"""
