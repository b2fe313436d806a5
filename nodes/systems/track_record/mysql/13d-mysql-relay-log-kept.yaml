name: 13d-mysql-relay-log-kept
system: mysql
mode: semi_sync
nodes: 2
settings: {version: "8.4.2"}
ready_s: 180
recovery_s: 90
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 8
steps:
  - sleep: 1
  - {operate: {method: stop_applying}, target: n2}
  - sleep: 3
  - {kill: {}, target: n1}
  - sleep: 1
  - {kill: {}, target: n2, as: restart}
  - sleep: 0.5
  - heal: restart
  - sleep: 0.5
  - {wait: replicas-recovered, within_s: 90, else: continue}
  - {promote: {}, target: n2}
  - sleep: 2
expect: {loss: none, failover: shown}
