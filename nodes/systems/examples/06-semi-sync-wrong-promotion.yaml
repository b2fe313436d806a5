name: 06-semi-sync-wrong-promotion
description: >-
  A write needs the acknowledgement of any one of four replicas. An operator promotes a replica that lacks some
  writes. They are lost, and the report names the promotion as the cause.
mode: semi_sync
nodes: 5
settings: {failover: manual}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n5, at_s: 1.5, for_s: 1.5}
  - {kill: {}, target: n1, at_s: 2.6, for_s: 2}
  - {promote: {}, target: n5, at_s: 3.3}
expect: {loss: shown, failover: shown}
