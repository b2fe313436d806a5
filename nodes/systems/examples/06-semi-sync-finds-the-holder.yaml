name: 06-semi-sync-finds-the-holder
description: >-
  The primary n1 crashes, and only n2 has its last writes. The election compares four of the five logs, so it
  includes the log of n2.
mode: semi_sync
nodes: 5
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: halves}, target: n1+n2, at_s: 1.5, for_s: 1.2}
  - {kill: {}, target: n1, at_s: 2, for_s: 2.5}
expect: {failover: shown, loss: none}
