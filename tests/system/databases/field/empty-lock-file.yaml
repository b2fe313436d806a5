name: empty-lock-file
description: PostgreSQL restarts with an empty postmaster.pid, as after a power cut between its creation and its first write.
system: ./empty_lock_file.py:EmptyLockFileSystem
mode: async
nodes: 1
time_limit_s: 4
faults:
  - {kill: {}, target: n1, at_s: 0.5, for_s: 1, before: [{that: acknowledged}]}
