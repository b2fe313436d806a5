name: 08b-postgresql-patroni-sync
system: patroni
mode: semi_sync
ready_s: 180
recovery_s: 120
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 20, replica_reads: 0}
time_limit_s: 40
faults:
  - {partition: {shape: primary-isolated}, at_s: 3, as: old}
  - {kill: {}, target: $old, at_s: 21}
expect: {failover: shown}
