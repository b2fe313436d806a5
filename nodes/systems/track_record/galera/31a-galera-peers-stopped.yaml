name: 31a-galera-peers-stopped
system: galera
mode: semi_sync_memory
guarantee: no acknowledged write is lost
ready_s: 180
recovery_s: 90
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 16
faults:
  - {stop: {}, target: n2, at_s: 1, for_s: 13, when: acknowledged}
  - {stop: {}, target: n3, at_s: 3, for_s: 11, when: acknowledged, wait_s: 30}
  - {disk-loss: {}, target: n1, at_s: 13, for_s: 2}
