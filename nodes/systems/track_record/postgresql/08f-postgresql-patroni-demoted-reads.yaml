name: 08f-postgresql-patroni-demoted-reads
system: patroni
mode: semi_sync
ready_s: 180
recovery_s: 120
guarantee: no acknowledged or read write is lost
workload: {name: append, clients: 8, rate: 20, reads: 0.5, replica_reads: 0.8}
time_limit_s: 40
faults:
  - {partition: {shape: primary-isolated}, at_s: 3, as: old}
  - {kill: {}, target: $old, at_s: 21}
