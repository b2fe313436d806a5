name: seed-23584
system: reference
mode: quorum
nodes: 5
backend: sim
ip: 4
settings:
  segment_kb: 16
  snapshot_kb: 4
  retain_kb: 2
  part_bytes: 4000
  failover: manual
  lease_ms: 250
  election_ms: 300
workload:
  name: append
  clients: 5
  rate: 120.0
  quiet_s: 2.5
  reads: 0.4
  replica_reads: 0.25
  bounded: 0.5
  max_lag_ms: 500
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 23584
faults:
- pause: {}
  target: replica
  at_s: 0.616
  for_s: 0.05
  as: f0
- promote:
    force: false
  target: slowest
  at_s: 0.916
  for_s: 0.5
- pause: {}
  target: $f0
  at_s: 1.043
  for_s: 0.287
- partition:
    shape: isolated
  target: replica
  at_s: 1.209
  for_s: 0.7
- pause: {}
  target: $f0
  at_s: 1.315
  for_s: 0.276
- promote:
    force: true
  target: slowest
  at_s: 1.343
  for_s: 0.5
- promote:
    force: false
  target: holder
  at_s: 1.615
  for_s: 0.5
- disk-loss: {}
  target: primary+holder
  at_s: 1.709
  for_s: 1.5
- promote:
    force: true
  target: most-advanced
  at_s: 1.959
- pause: {}
  target: replicas
  at_s: 2.008
  for_s: 3.0
generated: true
