name: 07-memory-power-cut
description: >-
  The primary's disk is lost and the replica that held the writes in memory loses power before its flush. The election
  waits for the primary until give_up_after_ms, then goes on without it: loss, as the mode permits.
mode: semi_sync_memory
nodes: 3
settings: {failover: automatic, flush_every_ms: 5000, give_up_after_ms: 1500}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1.2, for_s: 2.6}
  - {power-cut: {}, target: n2, at_s: 2.5, for_s: 1}
  - {disk-loss: {}, target: n1, at_s: 2.5, for_s: 1}
expect: {loss: shown, unflushed: shown}
