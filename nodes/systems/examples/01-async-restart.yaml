name: 01-async-restart
description: >-
  The primary crashes, and the operator does not promote a replica. The primary restarts and replays its log.
mode: async
nodes: 3
settings: {failover: manual}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {kill: {}, target: primary, at_s: 1.5, for_s: 1}
expect: {loss: none, failover: none}
