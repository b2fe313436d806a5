# This is 21d, except that the machine is power-cycled before etcd starts again.
name: 21e-etcd-rebooted-after-a-failed-flush
system: etcd
mode: quorum
workload: {name: append, clients: 16}
time_limit_s: 9
steps:
  - sleep: 1
  - {kill: {}, target: replica, as: lagging}
  - sleep: 0.5
  - {flush-error: {}, target: primary, as: failed}
  - sleep: 0.5
  - {power-cut: {}, target: $failed, as: rebooted}
  - heal: failed
  - sleep: 0.3
  - heal: rebooted
  - sleep: 0.7
  - {wait: {acknowledged: 50, after: rebooted}, within_s: 30}
  - {power-cut: {}, target: $failed, as: cut}
  - sleep: 0.1
  - {kill: {}, target: all - $lagging - $failed, as: intact}
  - sleep: 0.3
  - heal: cut
  - sleep: 0.1
  - heal: lagging
  - sleep: 4.6
  - heal: intact
  - sleep: 0.9
