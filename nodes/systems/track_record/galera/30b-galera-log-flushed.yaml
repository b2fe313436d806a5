name: 30b-galera-log-flushed
system: galera
mode: semi_sync_memory
settings: {parameters: {innodb_flush_log_at_trx_commit: 1}}
ready_s: 180
recovery_s: 90
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 4
steps:
  - sleep: 2.5
  - wait: next-write
  - {kill: {}, target: all, as: outage}
  - sleep: 0.3
  - heal: outage
  - sleep: 1.2
