name: 02-semi-sync-crash-together
description: >-
  The primary and a replica that has its writes lose power at the same moment. Both replay their logs, and no
  acknowledged write is lost.
mode: semi_sync
nodes: 3
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {power-cut: {}, target: primary+holder, at_s: 2, for_s: 1}
expect: {loss: none}
