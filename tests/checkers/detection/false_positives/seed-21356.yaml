name: seed-21356
system: reference
mode: sync
nodes: 2
backend: sim
ip: 4
settings:
  segment_kb: 16
  snapshot_kb: 4
  retain_kb: 16
  batch_bytes: 2000
  sessions: 40
  degrade_after_ms: 100
  visibility: on_apply
  lease_ms: 700
  election_ms: 710
workload:
  name: mixed
  clients: 5
  rate: 40.0
  reads: 0.2
  replica_reads: 0.25
  bounded: 0.5
  max_lag_ms: 120
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 21356
faults:
- kill: {}
  target: replicas
  at_s: 1.397
  for_s: 0.3
  as: f0
- partition:
    shape: isolated
  target: replica
  at_s: 2.516
  for_s: 0.7
- slow-disk:
    delay_ms: 20
  target: $f0
  at_s: 2.577
  for_s: 0.3
- kill:
    at: send
    count: 6
    within_s: 1.5
  target: primary
  at_s: 2.733
  for_s: 1.36
- kill: {}
  target: primary+holder
  at_s: 3.016
  for_s: 1.5
- promote:
    force: true
  target: least-advanced
  at_s: 3.266
- kill: {}
  target: minority
  at_s: 4.047
  for_s: 0.3
- disk-loss: {}
  target: primary
  at_s: 4.171
  for_s: 1.5
- kill: {}
  target: slowest
  at_s: 4.802
  for_s: 0.3
generated: true
