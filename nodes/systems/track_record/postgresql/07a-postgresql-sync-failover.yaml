name: 07a-postgresql-sync-failover
system: postgresql
mode: semi_sync
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 7
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, as: old}
  - {kill: {}, target: $old, at_s: 4}
  - {promote: {}, target: most-advanced, at_s: 4.5}
expect: {failover: shown}
