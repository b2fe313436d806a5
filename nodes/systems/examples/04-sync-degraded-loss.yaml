name: 04-sync-degraded-loss
description: >-
  While writes are degraded, the only nodes that have them lose their disks. An operator promotes the node that
  missed them. These writes are lost, but their acknowledgements had marked them as degraded.
mode: sync
nodes: 3
settings: {failover: automatic, degrade_after_ms: 300}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {kill: {}, target: n3, at_s: 1, for_s: 2}
  - {disk-loss: {}, target: n1+n2, at_s: 2.5, for_s: 2.5}
  - {promote: {force: true}, target: n3, at_s: 3.8}
expect: {degraded: shown, loss: shown}
