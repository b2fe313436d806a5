name: 11-async-short-batches
description: >-
  The replicas receive a batch every half second, and the primary loses its disk. The writes since the last batch
  are lost, so the RPO is up to half a second.
mode: async
nodes: 3
settings: {failover: automatic, ship_every_ms: 500}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {disk-loss: {}, target: primary, at_s: 2.6, for_s: 1.5}
expect: {loss: shown, suffix: shown, failover: shown}
