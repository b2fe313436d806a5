name: 11e-mysql-restart-exposes-commits
system: mysql
mode: semi_sync
nodes: 2
settings: {version: "9.6.0"}
ready_s: 180
recovery_s: 90
# With few rows, commits that the replica already has may lock them all.
workload: {name: append, clients: 16, rate: 50, reads: 0.7, lists: 32}
time_limit_s: 33
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, as: old}
  - {kill: {}, target: $old, at_s: 3, for_s: 0.5}
  - {kill: {}, target: $old, at_s: 30}
  - {promote: {}, target: most-advanced, at_s: 30.5}
