name: 08-hybrid-failover
description: >-
  The synchronous pair fails over to its second node, and nothing is lost.
mode: hybrid
nodes: 3
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {kill: {}, target: primary, at_s: 2, for_s: 2}
expect: {failover: shown, loss: none}
