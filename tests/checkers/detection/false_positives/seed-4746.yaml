name: seed-4746
system: reference
mode: hybrid
nodes: 3
backend: sim
ip: 4
settings:
  segment_kb: 16
  snapshot_kb: 1024
  retain_kb: 16
  window_bytes: 1
  sessions: 40
  degrade_after_ms: 400
  lease_ms: 700
  election_ms: 710
  timeout_ms: 300
workload:
  name: mixed
  clients: 5
  rate: 40.0
  reads: 0.2
  replica_reads: 0.6
  bounded: 0.5
  max_lag_ms: 250
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 4746
faults:
- partition:
    shape: primary-isolated
  target: primary
  at_s: 0.437
  for_s: 1.7
- power-cut: {}
  target: holder
  at_s: 0.976
  for_s: 0.1
  as: f0
- kill: {}
  target: primary
  at_s: 1.937
  for_s: 1.5
- promote:
    force: true
  target: most-advanced
  at_s: 2.1870000000000003
- power-cut:
    at: send
    count: 3
    within_s: 1.5
  target: $f0
  at_s: 2.424
  for_s: 0.692
- power-cut: {}
  target: minority
  at_s: 2.768
  for_s: 0.1
- kill: {}
  target: all
  at_s: 4.665
  for_s: 0.02
- kill: {}
  target: slowest
  at_s: 4.707
  for_s: 0.3
generated: true
