name: 08-hybrid-third-site
description: >-
  Both disks of the synchronous pair are destroyed. The operator promotes the third site, which had been
  unreachable for a while. The writes from that period are lost.
mode: hybrid
nodes: 3
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 2, for_s: 1.2}
  - {disk-loss: {}, target: n1+n2, at_s: 2.5, for_s: 2}
  - {promote: {force: true}, target: n3, at_s: 3.5}
expect: {loss: shown}
