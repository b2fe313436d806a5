name: 10-witness-failover
description: >-
  Two nodes and a witness: the primary dies, the other takes over, goes on ALONE after the witness has that on
  record, and resyncs the first when it returns.
mode: sync
nodes: 3
settings: {failover: witness, degrade_after_ms: 300}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {kill: {}, target: n1, at_s: 1.5, for_s: 2}
expect: {failover: shown, degraded: shown, loss: none}
