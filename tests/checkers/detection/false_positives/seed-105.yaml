name: seed-105
system: reference
mode: async
nodes: 3
backend: sim
ip: 4
settings:
  segment_kb: 16
  snapshot_kb: 4
  retain_kb: 0
  apply_delay_ms: 20
  timeout_ms: 100
  bug: snapshot-claims-too-much
workload:
  name: append
  clients: 5
  rate: 40.0
  reads: 0.2
  replica_reads: 0.6
  bounded: 0.5
  max_lag_ms: 500
  key_bytes: 300
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 105
faults:
- kill:
    at: flushed
    count: 5
    within_s: 1.5
  target: primary
  at_s: 0.425
  for_s: 1.35
- kill: {}
  target: replicas
  at_s: 2.112
  for_s: 0.1
- partition:
    shape: isolated
  target: replica
  at_s: 2.244
  for_s: 0.7
- kill: {}
  target: replicas
  at_s: 2.266
  for_s: 0.3
- kill:
    at: reply
    count: 9
    within_s: 1.5
  target: primary
  at_s: 2.517
  for_s: 0.588
  as: f3
- kill: {}
  target: primary
  at_s: 2.558
  for_s: 0.05
- kill: {}
  target: $f3
  at_s: 2.625
  for_s: 0.05
- kill: {}
  target: primary
  at_s: 2.744
  for_s: 0.3
generated: true
