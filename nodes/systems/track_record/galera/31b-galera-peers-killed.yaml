name: 31b-galera-peers-killed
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
  - {kill: {}, target: n2, as: first}
  - sleep: 2
  - {wait: next-write, within_s: 30, else: continue}
  # A kill would lose the writes that n3 has not applied yet, so n3 is isolated first. The clients pause for
  # that, because a node that is cut off may never apply the last write that it has received.
  - {partition: {shape: isolated}, target: n3, as: isolation, quiet: true}
  - sleep: 9
  - {kill: {}, target: n3, as: second}
  - sleep: 1
  - {disk-loss: {}, target: n1, as: erased}
  - sleep: 1
  - heal: [first, isolation, second]
  - sleep: 1
  - heal: erased
  - sleep: 1
