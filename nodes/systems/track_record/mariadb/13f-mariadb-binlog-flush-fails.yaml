name: 13f-mariadb-binlog-flush-fails
system: mariadb
mode: semi_sync
nodes: 2
ready_s: 180
workload: {name: append, clients: 8, rate: 200}
time_limit_s: 4
steps:
  - sleep: 1
  - {wait: next-write, within_s: 1, else: continue}
  - {flush-error: {}, target: n1, as: failing}
  - sleep: 0.5
  - {power-cut: {}, target: n1, as: cut}
  - sleep: 0.05
  - heal: failing
  - sleep: 0.25
  - heal: cut
  - sleep: 2.2
