name: seed-21934
system: reference
mode: sync
nodes: 3
backend: sim
ip: 4
settings:
  segment_kb: 16
  snapshot_kb: 1024
  retain_kb: 2
  snapshot_rows: 10
  degrade_after_ms: 1000
  failover: manual
  retries: false
workload:
  name: append
  clients: 5
  rate: 40.0
  reads: 0.2
  replica_reads: 0.6
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 21934
faults:
- disk-loss: {}
  target: holder
  at_s: 0.731
  for_s: 0.797
  as: f0
- partition:
    shape: primary-isolated
  target: primary
  at_s: 1.439
  for_s: 0.39999999999999997
- disk-loss: {}
  target: primary
  at_s: 1.639
  for_s: 1.5
- promote:
    force: true
  target: most-advanced
  at_s: 1.889
- clog: {}
  target: $f0
  at_s: 2.115
  for_s: 1.5
- promote:
    force: false
  target: holder
  at_s: 2.415
  for_s: 0.5
- power-cut:
    at: write
    count: 5
    within_s: 1.5
  target: primary
  at_s: 3.397
  for_s: 1.5
- promote:
    force: true
  target: slowest
  at_s: 3.697
  for_s: 0.5
- disk-loss: {}
  target: holder
  at_s: 4.342
  for_s: 0.96
- power-cut: {}
  target: holder
  at_s: 4.927
  for_s: 0.3
generated: true
