name: 06-semi-sync-refuses
description: >-
  Only n2 has the last writes of the primary n1, and both nodes are unreachable. The other three nodes do not elect
  a primary, and report the reason.
mode: semi_sync
nodes: 5
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: halves}, target: n1+n2, at_s: 1.5, for_s: 3.5, as: cut}
  - {kill: {}, target: n1, at_s: 2, for_s: 3}
expect: {refused: shown, loss: none, blocked: {during: cut, after_s: 1.2}}
