name: 31b-galera-peers-killed
system: galera
mode: semi_sync_memory
guarantee: no acknowledged write is lost
ready_s: 180
recovery_s: 90
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 16
faults:
  - {kill: {}, target: n2, at_s: 1, for_s: 13, when: acknowledged}
  # A kill would lose the writes that n3 has not applied yet, so n3 is isolated first.
  - {partition: {shape: isolated}, target: n3, at_s: 3, for_s: 11, when: acknowledged, wait_s: 30}
  - {kill: {}, target: n3, at_s: 12, for_s: 2}
  - {disk-loss: {}, target: n1, at_s: 13, for_s: 2}
