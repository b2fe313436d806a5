name: 24b-sqlite-rollback-journal-extra
system: sqlite
mode: async
nodes: 1
settings: {journal: delete, synchronous: extra}
workload: {name: append, clients: 1, rate: 5, reads: 0}
time_limit_s: 5
faults:
  - {power-cut: {}, target: n1, at_s: 1, for_s: 0.3, when: acknowledged}
  - {power-cut: {}, target: n1, at_s: 3, for_s: 0.3, when: acknowledged}
