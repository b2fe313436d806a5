name: seed-701791
system: reference
mode: async
nodes: 3
backend: sim
ip: 4
settings:
  segment_kb: 16
  snapshot_kb: 16
  retain_kb: 0
  backlog_kb: 8
  sessions: 40
  apply_delay_ms: 20
  lease_ms: 1400
  election_ms: 1500
  bug: snapshot-replaces-a-longer-log
workload:
  name: mixed
  clients: 20
  rate: 40.0
  reads: 0.4
  replica_reads: 0.25
  bounded: 0.5
  max_lag_ms: 250
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 701791
steps:
- {sleep: 0.264}
- {partition: {shape: isolated}, target: primary, as: _1}
- {sleep: 0.005}
- {wait: new-primary, within_s: 4.35, else: continue}
- {heal: _1}
- {sleep: 0.005}
- {wait: {caught-up: all}, within_s: 4.35, else: continue}
- {partition: {shape: isolated}, target: primary, as: _2}
- {sleep: 0.5}
- {wait: new-primary, within_s: 4.35, else: continue}
- {heal: _2}
- {sleep: 0.005}
- {wait: next-write, within_s: 4.35, else: continue}
- {partition: {shape: isolated}, target: primary, as: _3}
- {sleep: 0.5}
- {wait: new-primary, within_s: 4.35, else: continue}
- {heal: _3}
- {sleep: 0.004}
- {partition: {shape: isolated}, target: replica, as: _4}
- {sleep: 1.5}
- {kill: {}, target: primary, as: _5}
- {sleep: 0.2}
- {heal: _4}
- {sleep: 0.05}
- {promote: {force: true}, target: n2, as: _6}
- {sleep: 0.298}
- {flush-stall: {}, target: replicas, as: _7}
- {sleep: 0.3}
- {heal: _7}
- {sleep: 0.652}
- {heal: _5}
- {sleep: 1.717}
generated: true
