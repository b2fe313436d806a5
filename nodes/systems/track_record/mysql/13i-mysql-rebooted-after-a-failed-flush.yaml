# The machine is power-cycled after the failed flush, before MySQL starts again.
name: 13i-mysql-rebooted-after-a-failed-flush
system: mysql
mode: semi_sync
settings: {version: "9.6.0"}
nodes: 2
ready_s: 180
recovery_s: 90
workload: {name: append, clients: 16}
time_limit_s: 6
faults:
  - {flush-error: {}, target: n1, at_s: 1, for_s: 1.1}
  - {power-cut: {}, target: n1, at_s: 2, for_s: 0.3, as: rebooted}
  - power-cut: {}
    target: n1
    at_s: 3
    for_s: 0.4
    before: [{that: acknowledged, after: rebooted, count: 50}]
    wait_s: 120
