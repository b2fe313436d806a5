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
steps:
- {sleep: 1.967}
- {flush-stall: {}, target: replicas, as: _1}
- {sleep: 0.022}
- {partition: {shape: isolated}, target: primary, as: _2}
- {sleep: 0.078}
- {heal: _1}
- {sleep: 0.422}
- {wait: new-primary, within_s: 2.115, else: continue}
- {heal: _2}
- {sleep: 0.005}
- {wait: next-write, within_s: 2.115, else: continue}
- {partition: {shape: isolated}, target: primary, as: _3}
- {sleep: 0.1}
- {wait: new-primary, within_s: 2.115, else: continue}
- {heal: _3}
- {sleep: 3.406}
generated: true
