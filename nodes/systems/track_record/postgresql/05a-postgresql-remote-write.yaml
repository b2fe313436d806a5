name: 05a-postgresql-remote-write
system: postgresql
mode: semi_sync_memory
nodes: 2
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 10
faults:
  - {power-cut: {at: flush, count: 5}, target: n2, at_s: 1, for_s: 4}
  - {power-cut: {}, target: n1, at_s: 4}
  - {promote: {}, target: n2, at_s: 8}
