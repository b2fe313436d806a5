name: 12b-mariadb-relay-log-flushed
system: mariadb
mode: semi_sync
nodes: 2
settings: {parameters: {sync_master_info: 1, sync_relay_log_info: 1}}
ready_s: 180
recovery_s: 90
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 16
faults:
  - {operate: {method: use_file_positions}, target: n2, at_s: 0.5}
  - {operate: {method: stop_applying}, target: n2, at_s: 4}
  - {power-cut: {}, target: n1, at_s: 7}
  - {power-cut: {}, target: n2, at_s: 8, for_s: 1}
  - {promote: {}, target: most-advanced, at_s: 14}
expect: {failover: shown}
