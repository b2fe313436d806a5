name: isolated-standby-promoted
system: postgresql
mode: semi_sync
recovery_s: 40
workload: {name: append, clients: 4, rate: 40}
time_limit_s: 11
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1, for_s: 3}
  - {kill: {}, target: n1+n2, at_s: 3, for_s: 6}
  - {promote: {}, target: most-advanced, at_s: 5}
