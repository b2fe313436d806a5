name: 31a-galera-peers-stopped
system: galera
mode: semi_sync_memory
guarantee: no acknowledged write is lost
ready_s: 180
recovery_s: 90
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 16
steps:
  - sleep: 1
  - wait: next-write
  - {stop: {}, target: n2, as: first}
  - sleep: 2
  - {wait: next-write, within_s: 30, else: continue}
  - {stop: {}, target: n3, as: second}
  - sleep: 10
  - {disk-loss: {}, target: n1, as: erased}
  - sleep: 1
  - heal: [first, second]
  - sleep: 1
  - heal: erased
  - sleep: 1
