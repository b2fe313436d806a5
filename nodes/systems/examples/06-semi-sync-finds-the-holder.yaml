name: 06-semi-sync-finds-the-holder
description: >-
  Only n2 holds the last writes of n1, which dies. The election hears four logs of five, so n2's is among them.
mode: semi_sync
nodes: 5
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: halves}, target: n1+n2, at_s: 1.5, for_s: 1.2}
  - {kill: {}, target: n1, at_s: 2, for_s: 2.5}
expect: {failover: shown, loss: none}
