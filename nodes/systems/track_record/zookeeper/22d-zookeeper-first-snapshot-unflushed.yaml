name: 22d-zookeeper-first-snapshot-unflushed
system: zookeeper
mode: quorum
unflushed_setup: true
time_limit_s: 3
steps:
  - sleep: 1
  - wait: next-write
  - {power-cut: {}, target: all, as: cut}
  - sleep: 0.3
  - heal: cut
  - sleep: 1.7
