name: 03-replica-replays
description: >-
  A replica crashes after it has acknowledged entries but before it has applied them. It applies them when it
  restarts.
mode: sync
nodes: 3
settings: {failover: automatic, apply_delay_ms: 300}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {kill: {}, target: replica, at_s: 2, for_s: 1}
expect: {unapplied: shown, loss: none}
