name: 17i-nats-newest-damaged-snapshot
system: nats
mode: quorum
settings: {version: "2.15.1", sync_interval: always}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 3, rate: 5}
time_limit_s: 96
recovery_s: 30
faults:
  - {kill: {}, target: n2, at_s: 40, for_s: 35}
  - {operate: {method: add_consumer}, target: n3, at_s: 60}   # after the first periodic snapshot
  - {kill: {}, target: n1, at_s: 62, for_s: 2}
  - {operate: {method: flip_bit, args: {files: "_meta_/snapshots/snap.*"}}, target: n1, at_s: 63}
  - {disk-loss: {}, target: n1, at_s: 85, for_s: 1}   # n1 refuses to start, so an operator empties it
