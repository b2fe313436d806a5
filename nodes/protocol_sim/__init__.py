"""The protocol simulator, which searches for bugs in the reference store by running many short failovers.

It runs the store's real server, state machine and storage on simulated disks. Unlike the backend `sim`, it has no
sockets, client library, history or checkers. It checks invariants after every transition instead. Read it in this
order:

- `cluster`: nodes, connections and virtual time.
- `invariants` and `clients`: what is checked.
- `schedule` and `execution`: the settings and faults of one run, and how they are applied.
- `search`: coverage guidance and shrinking.
"""
