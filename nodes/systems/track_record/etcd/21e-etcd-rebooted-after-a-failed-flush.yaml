# This is 21d, except that the machine is power-cycled before etcd starts again.
name: 21e-etcd-rebooted-after-a-failed-flush
system: etcd
mode: quorum
workload: {name: append, clients: 16}
time_limit_s: 9
faults:
  - {kill: {}, target: replica, at_s: 1, for_s: 2.5, as: lagging}
  - {flush-error: {}, target: primary, at_s: 1.5, for_s: 0.6, as: failed}
  - {power-cut: {}, target: $failed, at_s: 2, for_s: 0.3, as: rebooted}
  - power-cut: {}
    target: $failed
    at_s: 3
    for_s: 0.4
    before: [{that: acknowledged, after: rebooted, count: 50}]
    wait_s: 30
  - {kill: {}, target: all - $lagging - $failed, at_s: 3.1, for_s: 5}
