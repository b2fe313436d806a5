name: empty-lock-file
description: PostgreSQL restarts with an empty postmaster.pid, as after a power cut between its creation and its first write.
system: ./empty_lock_file.py:EmptyLockFileSystem
mode: async
nodes: 1
time_limit_s: 4
steps:
  - sleep: 0.5
  - wait: {acknowledged: 1}
  - {kill: {}, target: n1, as: crash}
  - sleep: 1
  - heal: crash
  - sleep: 2.5
