name: 18c-nats-always-r1-power-cut
system: nats
mode: async
nodes: 1
settings: {version: "2.12.1", sync_interval: always}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 3, rate: 50}
time_limit_s: 4
recovery_s: 60
faults:
  - {power-cut: {}, target: all, at_s: 3, for_s: 0.5}
