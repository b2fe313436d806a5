name: 10-witness-failover
description: >-
  The cluster has two data nodes and a witness. The primary crashes, and the other node takes over. It continues
  alone after the witness has recorded that, and resynchronizes the old primary when that node returns.
mode: sync
nodes: 3
settings: {failover: witness, degrade_after_ms: 300}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {kill: {}, target: n1, at_s: 1.5, for_s: 2}
expect: {failover: shown, degraded: shown, loss: none}
