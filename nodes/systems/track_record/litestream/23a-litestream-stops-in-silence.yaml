name: 23a-litestream-stops-in-silence
system: litestream
mode: async
nodes: 1
settings: {version: "0.5.6", parameters: {checkpoint-interval: 8s}}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 1, rate: 1.7, reads: 0, quiet_s: 11}   # writes for 11 s, then none
time_limit_s: 21
faults:
  - {disk-loss: {}, target: n1, at_s: 19, for_s: 0.5}
