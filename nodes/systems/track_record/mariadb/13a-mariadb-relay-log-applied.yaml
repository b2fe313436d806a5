name: 13a-mariadb-relay-log-applied
system: mariadb
mode: semi_sync
nodes: 2
ready_s: 180
recovery_s: 90
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 7
faults:
  - {operate: {method: stop_applying}, target: n2, at_s: 1}
  - {kill: {}, target: n1, at_s: 4}
  - {promote: {}, target: most-advanced, at_s: 5}
expect: {failover: shown}
