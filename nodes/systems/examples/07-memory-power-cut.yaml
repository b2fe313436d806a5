name: 07-memory-power-cut
description: >-
  The primary's disk is destroyed, and the replica that has the writes in memory loses power before it flushes
  them. The election waits give_up_after_ms for the primary, and then continues without it. Writes are lost, which
  the mode permits.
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
