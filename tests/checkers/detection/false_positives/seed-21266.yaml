name: seed-21266
system: reference
mode: semi_sync_memory
nodes: 2
backend: sim
ip: 4
settings:
  segment_kb: 4
  snapshot_kb: 4
  retain_kb: 16
  part_bytes: 16000
  backlog_kb: 4
  flush_every_ms: 5000
  heartbeat_ms: 50
  timeout_ms: 100
workload:
  name: append
  clients: 5
  rate: 40.0
  reads: 0.1
  replica_reads: 0.6
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 21266
faults:
- partition:
    shape: isolated
  target: replica
  at_s: 1.062
  for_s: 1.6999999999999997
- disk-loss: {}
  target: primary+holder
  at_s: 2.562
  for_s: 0.3
- pause: {}
  target: slowest
  at_s: 2.651
  for_s: 0.05
- promote:
    force: true
  target: most-advanced
  at_s: 2.812
generated: true
