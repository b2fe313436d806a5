name: 17f-nats-newest-power-cut
system: nats
mode: quorum
settings: {version: "2.15.1"}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 3, rate: 50}
time_limit_s: 4
recovery_s: 60
faults:
  - {power-cut: {}, target: all, at_s: 3, for_s: 0.5}
