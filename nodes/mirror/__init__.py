"""The file mirror: two servers keep the same files under an application that knows nothing of replication.

The mirror needs the standard library, mfusepy, and the store's framing. It knows nothing of any test harness.
Read it in this order:

- `witness`, `term`, `side`: all decisions about roles, without I/O.
- `directory`: the changes that a side repeats, and `repairs`: those that make a copy equal after a break.
- `mount`, `primary`, `secondary`: the path of a change, from the application to the other disk.
- `server`: the threads that carry the decisions out.
"""
