name: empty-lock-file
description: A restarting PostgreSQL loses power after it has created postmaster.pid, and before it has written to it.
system: postgresql
mode: async
nodes: 1
time_limit_s: 4
faults:
  - {kill: {}, target: n1, at_s: 0.5, for_s: 1}
  - {power-cut: {at: created, file: "*postmaster.pid", within_s: 25}, target: n1, at_s: 1, for_s: 0.5}
