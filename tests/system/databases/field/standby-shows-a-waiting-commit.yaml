name: standby-shows-a-waiting-commit
system: postgresql
mode: sync
settings: {failover: automatic}
workload: {name: append, reads: 0.8, replica_reads: 0.8}
time_limit_s: 8
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1, for_s: 3}
  - {power-cut: {}, target: n1+n2, at_s: 3, for_s: 4}
