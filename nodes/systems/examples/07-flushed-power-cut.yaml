name: 07-flushed-power-cut
description: >-
  Like 07-memory-power-cut, but the replicas flush before they acknowledge, so nothing is lost.
mode: semi_sync
nodes: 3
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1.2, for_s: 2.6}
  - {power-cut: {}, target: n2, at_s: 2.5, for_s: 1}
  - {disk-loss: {}, target: n1, at_s: 2.5, for_s: 1}
expect: {loss: none}
