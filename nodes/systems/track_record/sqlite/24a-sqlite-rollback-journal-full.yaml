name: 24a-sqlite-rollback-journal-full
system: sqlite
mode: async
nodes: 1
settings: {journal: delete, synchronous: full}
workload: {name: append, clients: 1, rate: 5, reads: 0}
time_limit_s: 5
faults:
  - {power-cut: {}, target: n1, at_s: 1, for_s: 0.3, when: acknowledged}
  - {power-cut: {}, target: n1, at_s: 3, for_s: 0.3, when: acknowledged}
