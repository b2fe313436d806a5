name: 12c-mysql-relay-log-unflushed
system: mysql
mode: semi_sync_memory
nodes: 2
settings: {version: "8.4.2"}
ready_s: 180
recovery_s: 90
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 12
faults:
  - {operate: {method: stop_applying}, target: n2, at_s: 4}
  - {power-cut: {}, target: n1, at_s: 7}
  - {power-cut: {}, target: n2, at_s: 8, for_s: 1}
  - {promote: {}, target: most-advanced, at_s: 10, when: replicas-recovered, wait_s: 90}
