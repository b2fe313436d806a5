name: 04-sync-degrades
description: >-
  One replica of a sync set is down. After 300 ms, writes continue with fewer copies and are marked as degraded.
mode: sync
nodes: 3
settings: {failover: automatic, degrade_after_ms: 300}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {kill: {}, target: replica, at_s: 1.5, for_s: 2, as: down}
expect: {flowing: {during: down, after_s: 1}, degraded: shown, loss: none}
