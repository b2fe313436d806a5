name: 05-semi-sync-one-disk
description: >-
  A replica loses its disk and rejoins under a new identity, without a vote. Then the primary crashes. The only
  remaining voter cannot elect a primary alone, so nothing is lost.
mode: semi_sync
nodes: 3
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n2, at_s: 1.5, for_s: 3, as: cut}
  - {disk-loss: {}, target: n2, at_s: 1.6, for_s: 0.5}
  - {kill: {}, target: n1, at_s: 2.5, for_s: 2}
expect: {refused: shown, loss: none}
