name: 21d-etcd-log-trusted-after-a-failed-flush
system: etcd
mode: quorum
workload: {name: append, clients: 16}
time_limit_s: 9
steps:
  - sleep: 1
  - {kill: {}, target: replica, as: lagging}
  - sleep: 0.5
  - {flush-error: {}, target: primary, as: failed}
  - sleep: 0.1
  - heal: failed
  - sleep: 1.4
  - {wait: {acknowledged: 50, after: failed}, within_s: 30}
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
