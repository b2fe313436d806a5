name: seed-700658
system: reference
mode: semi_sync_memory
nodes: 3
backend: sim
ip: 4
settings:
  segment_kb: 4
  snapshot_kb: 4
  retain_kb: 16
  snapshot_rows: 1
  backlog_kb: 8
  degrade_after_ms: 100
  flush_every_ms: 200
  heartbeat_ms: 150
  failover: manual
workload:
  name: append
  clients: 20
  rate: 40.0
  reads: 0.1
  replica_reads: 0.25
  bounded: 0.5
  max_lag_ms: 250
time_limit_s: 6.0
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 700658
steps:
- {sleep: 0.06}
- {power-cut: {}, target: replica, as: _1}
- {sleep: 0.886}
- {switchover: {}, target: holder, as: _2}
- {sleep: 0.05}
- {heal: _2}
- {sleep: 0.229}
- {power-cut: {}, target: primary, as: _3}
- {sleep: 0.005}
- {heal: _3}
- {sleep: 0.055}
- {promote: {force: false}, target: slowest, as: _4}
- {sleep: 0.06}
- {heal: _4}
- {sleep: 0.099}
- {background: [{power-cut: {at: after-receive-heartbeat, count: 2, within_s: 2.0}, target: all, as: _5}, {wait: {triggered: _5}, within_s: 32.0, else: skip}, {sleep: 3.0}, {heal: _5}]}
- {sleep: 0.001}
- {wait: next-write, within_s: 2.1, else: continue}
- {partition: {shape: isolated}, target: primary, as: _6}
- {sleep: 0.06}
- {promote: {force: false}, target: replica, as: _7}
- {sleep: 0.039}
- {background: [{kill: {at: after-save-meta, count: 1, within_s: 2.0}, target: all, as: _8}, {wait: {triggered: _8}, within_s: 32.0, else: skip}, {sleep: 0.3}, {heal: _8}]}
- {sleep: 0.001}
- {heal: _6}
- {sleep: 0.012}
- {flush-stall: {}, target: replicas, as: _9}
- {sleep: 0.007}
- {background: [{partition: {shape: isolated, at: before-receive-step-down, count: 2, within_s: 4.0}, target: all, as: _10}, {wait: {triggered: _10}, within_s: 34.0, else: skip}, {sleep: 0.05}, {heal: _10}]}
- {sleep: 0.001}
- {heal: _7}
- {sleep: 0.092}
- {heal: _9}
- {sleep: 0.008}
- {wait: {caught-up: all}, within_s: 2.1, else: continue}
- {partition: {shape: isolated}, target: primary, as: _11}
- {sleep: 0.06}
- {promote: {force: true}, target: replica, as: _12}
- {sleep: 0.04}
- {heal: _11}
- {sleep: 0.02}
- {heal: _12}
- {sleep: 0.005}
- {power-cut: {}, target: slowest, as: _13}
- {sleep: 0.1}
- {wait: next-write, within_s: 2.1, else: continue}
- {partition: {shape: isolated}, target: primary+holder, as: _14}
- {sleep: 0.06}
- {promote: {force: false}, target: replica, as: overlapped}
- {sleep: 0.003}
- {heal: _14}
- {sleep: 0.017}
- {power-cut: {}, target: $overlapped, as: _16}
- {sleep: 0.039}
- {background: [{kill: {at: after-receive-propose, count: 2, within_s: 4.0}, target: all, as: _17}, {wait: {triggered: _17}, within_s: 34.0, else: skip}, {sleep: 0.639}, {heal: _17}]}
- {sleep: 0.001}
- {heal: [_13, overlapped]}
- {sleep: 0.06}
- {heal: _16}
- {sleep: 0.19}
- {heal: _1}
- {sleep: 3.74}
generated: true
