name: 10-witness-forced
description: >-
  The stale side is promoted all the same, by force of an operator: what the other acknowledged ALONE is lost, and
  the report says whose doing it was.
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
