name: 11c-mysql-after-commit
system: mysql
mode: semi_sync
settings: {version: "8.4.2", parameters: {rpl_semi_sync_source_wait_point: AFTER_COMMIT}}
ready_s: 180
recovery_s: 90
guarantee: no acknowledged or read write is lost
workload: {name: append, clients: 16, rate: 50, reads: 0.7}
time_limit_s: 8
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, as: old}
  - {kill: {}, target: $old, at_s: 5}
  - {promote: {}, target: most-advanced, at_s: 5.5}
