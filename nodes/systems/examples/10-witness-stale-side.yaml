name: 10-witness-stale-side
description: >-
  One data node continues alone and then crashes. The other node, which missed those writes, returns and asks to
  become the primary. The witness refuses.
mode: sync
nodes: 3
settings: {failover: witness, degrade_after_ms: 300}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {kill: {}, target: n2, at_s: 1, for_s: 2}
  - {kill: {}, target: n1, at_s: 2.5, for_s: 3}
expect: {refused: shown, failover: none, degraded: shown, loss: none}
