# This is 27a, except that the standby stays down after the error until its machine has been power-cycled.
name: 27b-postgresql-rebooted-after-a-failed-flush
system: postgresql
mode: semi_sync
nodes: 2
settings: {parameters: {restart_after_crash: "off"}}
workload: {name: append, clients: 1, rate: 1, reads: 0, key_bytes: 1500}
operation_timeout_s: 10
time_limit_s: 1
steps:
  - {wait: {acknowledged: 2}, within_s: 30}
  - {flush-error: {}, target: n2, as: failed}
  - sleep: 0.5
  - {power-cut: {}, target: n2, as: rebooted}
  - heal: failed
  - parallel:
      - heal: rebooted
      - block:
          - {wait: next-write, within_s: 30}
          - {power-cut: {}, target: n2, as: cut}
  - {power-cut: {}, target: n1, as: old}
  - heal: cut
  - {promote: {}, target: n2}
  - heal: old
  - {wait: {acknowledged: 2}, within_s: 30}
