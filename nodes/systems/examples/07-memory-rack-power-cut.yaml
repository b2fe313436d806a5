name: 07-memory-rack-power-cut
description: >-
  All nodes lose power at once, and the primary restarts last. The replicas wait for it, because their unflushed
  writes are gone. Nothing is lost.
mode: semi_sync_memory
nodes: 3
settings: {failover: automatic, flush_every_ms: 5000}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 10
faults:
  - {power-cut: {}, target: n1, at_s: 2.5, for_s: 6}
  - {power-cut: {}, target: n2, at_s: 2.5, for_s: 0.5}
  - {power-cut: {}, target: n3, at_s: 2.5, for_s: 0.5}
expect: {loss: none, unflushed: shown, refused: shown}
