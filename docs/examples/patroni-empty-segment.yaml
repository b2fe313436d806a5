# The first power cut starts timeline 2. The second comes just before a standby writes to its first segment.
name: patroni-empty-segment
system: patroni
mode: semi_sync
settings: {patroni: {synchronous_mode_strict: true}}
ready_s: 180
recovery_s: 50
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 3
steps:
  - {wait: {acknowledged: 50}, within_s: 60}
  - {power-cut: {}, target: primary, as: first}
  - heal: first
  - {power-cut: {at: write, file: "*/pg_wal/00000002????????????????", within_s: 29}, target: next, as: second}
  - sleep: 0.3
  - heal: second
  - sleep: 2
