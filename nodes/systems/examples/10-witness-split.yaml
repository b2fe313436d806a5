name: 10-witness-split
description: >-
  The two data nodes are partitioned from each other, but both can reach the witness. Only one of them continues.
mode: sync
nodes: 3
settings: {failover: witness, degrade_after_ms: 300}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {partition: {shape: bridge}, target: n3, at_s: 1.5, for_s: 2, as: cut}
expect: {flowing: {during: cut, after_s: 1}, degraded: shown, loss: none}
