name: 13j-mysql-replica-ahead-after-a-failed-flush
system: mysql
mode: semi_sync
settings: {version: "9.6.0"}
nodes: 2
ready_s: 180
recovery_s: 45
workload: {name: append, clients: 16}
time_limit_s: 6
steps:
  - sleep: 1
  - {flush-error: {}, target: n1, as: failed}
  - sleep: 1
  - {power-cut: {}, target: n1, as: rebooted}
  - heal: failed
  - sleep: 0.3
  - heal: rebooted
  - {wait: {acknowledged: 50, after: rebooted}, within_s: 15, else: continue}
