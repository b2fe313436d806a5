name: seed-24316
system: reference
mode: semi_sync_memory
nodes: 4
backend: sim
ip: 4
settings:
  segment_kb: 16
  snapshot_kb: 16
  retain_kb: 0
  window_bytes: 1000
  part_bytes: 16000
  sessions: 40
  flush_every_ms: 200
  give_up_after_ms: 500
  apply_delay_ms: 20
workload:
  name: append
  clients: 20
  rate: 40.0
  reads: 0.1
  replica_reads: 0.6
  key_bytes: 700
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 24316
faults:
- partition:
    shape: primary-isolated
  target: primary
  at_s: 0.42
  for_s: 1.7
- reset: {}
  target: slowest
  at_s: 0.768
  for_s: 0.3
- clock-drift:
    ppm: 30000
  target: holder
  at_s: 1.203
  for_s: 0.776
- clock-drift:
    ppm: -30000
  target: n2
  at_s: 1.443
  for_s: 3.0
  as: f2
- kill: {}
  target: primary+holder
  at_s: 1.92
  for_s: 1.5
- promote:
    force: true
  target: least-advanced
  at_s: 2.17
- flush-error: {}
  target: $f2
  at_s: 2.438
  for_s: 0.852
- flush-error: {}
  target: replica
  at_s: 2.488
  for_s: 1.927
generated: true
