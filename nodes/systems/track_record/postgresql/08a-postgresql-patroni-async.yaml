name: 08a-postgresql-patroni-async
system: patroni
mode: async
ready_s: 180
recovery_s: 120
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 20}
time_limit_s: 40
faults:
  - {partition: {shape: primary-isolated}, at_s: 3, as: old}
  - {kill: {}, target: $old, at_s: 21}
