# The machine is power-cycled after the failed flush, before MySQL starts again. There is no replica, because it
# could meet the known issue 13j.
name: 13i-mysql-rebooted-after-a-failed-flush
system: mysql
mode: async
settings: {version: "9.6.0"}
nodes: 1
guarantee: no acknowledged write is lost
ready_s: 180
recovery_s: 90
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
  - sleep: 0.7
  - {wait: {acknowledged: 50, after: rebooted}, within_s: 120}
  - {power-cut: {}, target: n1, as: cut}
  - sleep: 0.4
  - heal: cut
  - sleep: 2.6
