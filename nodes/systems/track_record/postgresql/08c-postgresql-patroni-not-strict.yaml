name: 08c-postgresql-patroni-not-strict
system: patroni
mode: semi_sync
ready_s: 180
recovery_s: 120
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 20}
time_limit_s: 55
faults:
  - {kill: {process: patroni}, target: replicas, at_s: 2, for_s: 16, as: standbys}
  - {kill: {process: bin/postgres}, target: $standbys, at_s: 3, for_s: 15}
  - {disk-loss: {}, target: primary, at_s: 14}
  - {promote: {}, target: most-advanced, at_s: 45}
