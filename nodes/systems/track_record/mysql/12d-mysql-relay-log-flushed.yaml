name: 12d-mysql-relay-log-flushed
system: mysql
mode: semi_sync
nodes: 2
settings: {version: "8.4.2"}
ready_s: 180
recovery_s: 90
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 12
steps:
  - sleep: 4
  - {operate: {method: stop_applying}, target: n2}
  - sleep: 3
  - {power-cut: {}, target: n1}
  - sleep: 1
  - {power-cut: {}, target: n2, as: restart}
  - sleep: 1
  - heal: restart
  - sleep: 1
  - {wait: replicas-recovered, within_s: 90, else: continue}
  - {promote: {}, target: most-advanced}
  - sleep: 2
expect: {failover: shown}
