name: 10-witness-forced
description: >-
  An operator forces the promotion of a stale node. The writes that the other node acknowledged alone are lost, and
  the report names the forced promotion as the cause.
mode: sync
nodes: 3
settings: {failover: witness, degrade_after_ms: 300}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 7
faults:
  - {kill: {}, target: n2, at_s: 1, for_s: 2}
  - {kill: {}, target: n1, at_s: 2.5, for_s: 3}
  - {promote: {force: true}, target: n2, at_s: 4.5}
expect: {degraded: shown, failover: shown, loss: shown}
