name: 13d-mysql-relay-log-kept
system: mysql
mode: semi_sync
nodes: 2
settings: {version: "8.4.2"}
ready_s: 180
recovery_s: 90
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 8
faults:
  - {operate: {method: stop_applying}, target: n2, at_s: 1}
  - {kill: {}, target: n1, at_s: 4}
  - {kill: {}, target: n2, at_s: 5, for_s: 0.5}
  - {promote: {}, target: n2, at_s: 6, when: replicas-recovered, wait_s: 90}
expect: {loss: none, failover: shown}
