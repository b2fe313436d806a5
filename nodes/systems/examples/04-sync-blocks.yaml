name: 04-sync-blocks
description: >-
  One replica of a sync set is down, and degraded writes are not allowed. Writes block until the replica returns.
mode: sync
nodes: 3
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {kill: {}, target: replica, at_s: 1.5, for_s: 2, as: down}
expect: {blocked: down, loss: none}
