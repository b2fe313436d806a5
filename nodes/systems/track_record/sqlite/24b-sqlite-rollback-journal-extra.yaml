name: 24b-sqlite-rollback-journal-extra
system: sqlite
mode: async
nodes: 1
settings: {journal: delete, synchronous: extra}
workload: {name: append, clients: 1, rate: 5, reads: 0}
time_limit_s: 5
steps:
  - sleep: 1
  - wait: next-write
  - {power-cut: {}, target: n1, as: first}
  - sleep: 0.3
  - heal: first
  - sleep: 1.7
  - wait: next-write
  - {power-cut: {}, target: n1, as: second}
  - sleep: 0.3
  - heal: second
  - sleep: 1.7
