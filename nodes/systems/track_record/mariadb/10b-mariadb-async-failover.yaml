name: 10b-mariadb-async-failover
system: mariadb
mode: async
ready_s: 180
recovery_s: 90
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 8
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, as: old}
  - {kill: {}, target: $old, at_s: 5}
  - {promote: {}, target: most-advanced, at_s: 5.5}
