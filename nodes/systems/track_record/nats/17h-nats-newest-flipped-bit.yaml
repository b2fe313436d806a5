name: 17h-nats-newest-flipped-bit
system: nats
mode: quorum
settings: {version: "2.15.1", sync_interval: always}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 3, rate: 30}
time_limit_s: 20
faults:
  - {stop: {}, target: replica, at_s: 6, for_s: 0.1, as: victim}   # it compacts its Raft log
  - {kill: {}, target: $victim, at_s: 9, for_s: 3}
  - {operate: {method: flip_bit, args: {files: "streams/acked/msgs/*.blk"}}, target: $victim, at_s: 10}
  - {promote: {}, target: $victim, at_s: 15}
