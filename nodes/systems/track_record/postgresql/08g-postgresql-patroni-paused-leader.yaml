name: 08g-postgresql-patroni-paused-leader
system: patroni
mode: semi_sync
settings: {patroni: {synchronous_mode_strict: true}}
ready_s: 180
recovery_s: 120
workload: {name: append, clients: 4, rate: 20, replica_reads: 0}
time_limit_s: 50
faults:
  - {pause: {}, target: primary, at_s: 3, for_s: 30, as: old}
  # The partition delays etcd's notification of the new leader, so that Patroni resumes with a stale cache.
  - {partition: {shape: isolated}, target: $old, at_s: 19, for_s: 15}
