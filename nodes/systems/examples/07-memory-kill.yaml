name: 07-memory-kill
description: >-
  The primary's disk is destroyed and the replica's process is killed, but the replica's machine keeps running. Its
  page cache survives, so nothing is lost.
mode: semi_sync_memory
nodes: 3
settings: {failover: automatic, flush_every_ms: 5000}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1.2, for_s: 2.6}
  - {kill: {}, target: n2, at_s: 2.5, for_s: 1}
  - {disk-loss: {}, target: n1, at_s: 2.5, for_s: 1}
expect: {loss: none}
