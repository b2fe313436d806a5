name: 04a-postgresql-wrong-standby
system: postgresql
mode: semi_sync
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 7
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1}
  - {kill: {}, target: primary, at_s: 4}
  - {promote: {}, target: least-advanced, at_s: 4.5}
