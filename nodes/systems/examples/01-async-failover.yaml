name: 01-async-failover
description: >-
  The primary is isolated from its replicas, keeps acknowledging writes, and crashes. Only its newest writes are
  lost.
mode: async
nodes: 3
settings: {failover: automatic, lease_ms: 1500, election_ms: 1800}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: primary-isolated}, target: primary, at_s: 1.5, for_s: 3, as: cut}
  - {kill: {}, target: $cut, at_s: 2.5, for_s: 2}
expect: {loss: shown, suffix: shown, failover: shown, truncated: shown}
