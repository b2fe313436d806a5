name: 17d-nats-damaged-snapshot
system: nats
mode: quorum
settings: {version: "2.12.1", sync_interval: always}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 3, rate: 5}
time_limit_s: 96
recovery_s: 8
faults:
  - {kill: {}, target: n2, at_s: 40, for_s: 35}
  - {operate: {method: add_consumer}, target: n3, at_s: 60}   # after the first periodic snapshot
  - {kill: {}, target: n1, at_s: 62, for_s: 2}
  - {operate: {method: flip_bit, args: {files: "_meta_/snapshots/snap.*"}}, target: n1, at_s: 63}
  - {operate: {method: lead_metadata}, target: n1, at_s: 67}
