name: seed-701159
system: reference
mode: async
nodes: 5
backend: sim
ip: 4
settings:
  segment_kb: 16
  snapshot_kb: 1024
  retain_kb: 2
  batch_bytes: 300
  backlog_kb: 8
  lease_ms: 700
  election_ms: 710
  bug: lease-by-one-answer
workload:
  name: mixed
  clients: 20
  rate: 40.0
  reads: 0.1
  replica_reads: 0.25
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 701159
faults:
- flush-stall: {}
  target: replicas
  at_s: 1.967
  for_s: 0.1
- partition:
    shape: isolated
  target: primary
  at_s: 1.989
  for_s: 0.5
  until: new-primary
  wait_s: 2.115
- partition:
    shape: isolated
  target: primary
  at_s: 2.494
  for_s: 0.1
  when: acknowledged
  until: new-primary
  wait_s: 2.115
generated: true
