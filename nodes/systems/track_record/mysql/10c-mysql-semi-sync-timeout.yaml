name: 10c-mysql-semi-sync-timeout
system: mysql
mode: semi_sync
settings: {version: "8.4.2", parameters: {rpl_semi_sync_source_timeout: 500}}
ready_s: 180
recovery_s: 90
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 8
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, as: old}
  - {kill: {}, target: $old, at_s: 5}
  - {promote: {}, target: most-advanced, at_s: 5.5}
