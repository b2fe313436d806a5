name: 01-async-power-cut
description: >-
  The primary loses power and restarts. Every write that it acknowledged was on its disk.
mode: async
nodes: 3
settings: {failover: manual}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {power-cut: {}, target: primary, at_s: 1.5, for_s: 1}
expect: {loss: none, failover: none}
