name: seed-4451
system: reference
mode: semi_sync_memory
nodes: 4
backend: sim
ip: 4
settings:
  segment_kb: 16
  snapshot_kb: 16
  retain_kb: 0
  window_bytes: 1
  degrade_after_ms: 400
  flush_every_ms: 5000
  failover: manual
  bug: segment-without-directory-fsync
workload:
  name: append
  clients: 5
  rate: 40.0
  reads: 0.1
  replica_reads: 0.25
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 4451
faults:
- power-cut: {}
  target: n4
  at_s: 1.482
  for_s: 0.1
- power-cut: {}
  target: n2
  at_s: 1.764
  for_s: 1.5
- promote:
    force: false
  target: holder
  at_s: 1.782
  for_s: 0.5
- promote:
    force: false
  target: slowest
  at_s: 2.064
  for_s: 0.5
- power-cut: {}
  target: replicas
  at_s: 3.339
  for_s: 0.3
- promote:
    force: false
  target: holder
  at_s: 3.639
  for_s: 0.5
- power-cut: {}
  target: majority
  at_s: 4.138
  for_s: 0.3
generated: true
