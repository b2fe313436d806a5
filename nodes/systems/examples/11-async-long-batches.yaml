name: 11-async-long-batches
description: >-
  The replicas receive a batch every two seconds, and the primary loses its disk. The RPO grows with the interval
  between batches, so it is up to two seconds.
mode: async
nodes: 3
settings: {failover: automatic, ship_every_ms: 2000}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {disk-loss: {}, target: primary, at_s: 2.6, for_s: 1.5}
expect: {loss: shown, suffix: shown, failover: shown}
