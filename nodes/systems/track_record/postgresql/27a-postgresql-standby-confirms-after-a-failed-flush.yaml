# The standby flushes again when the next commit arrives, so the only client writes rarely.
name: 27a-postgresql-standby-confirms-after-a-failed-flush
system: postgresql
mode: semi_sync
nodes: 2
workload: {name: append, clients: 1, rate: 1, reads: 0, key_bytes: 1500}
operation_timeout_s: 10
time_limit_s: 1
steps:
  - {wait: {acknowledged: 2}, within_s: 30}
  - {flush-error: {}, target: n2, as: failed}
  - {wait: next-write, within_s: 30}
  - {power-cut: {}, target: n2, as: cut}
  - {power-cut: {}, target: n1, as: old}
  - heal: failed
  - heal: cut
  - {promote: {}, target: n2}
  - heal: old
  - {wait: {acknowledged: 2}, within_s: 30}
