name: 05-semi-sync-both-disks
description: >-
  The primary and the only replica that acknowledged the writes lose their disks, and an operator promotes the
  third node. Writes are lost, which the mode permits.
mode: semi_sync
nodes: 3
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1.5, for_s: 2}
  - {disk-loss: {}, target: n1+n2, at_s: 2.3, for_s: 2.5}
  - {promote: {force: true}, target: n3, at_s: 3.8}
expect: {loss: shown}
