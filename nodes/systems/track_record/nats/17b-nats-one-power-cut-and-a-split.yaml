name: 17b-nats-one-power-cut-and-a-split
system: nats
mode: quorum
settings: {version: "2.12.1"}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 6, rate: 30}
time_limit_s: 40
recovery_s: 30
faults:
  - {promote: {}, target: n1, at_s: 0}
  - {partition: {shape: isolated}, target: n3, at_s: 3, for_s: 6}
  - {partition: {shape: isolated}, target: n1, at_s: 6, for_s: 21}
  - {power-cut: {}, target: n2, at_s: 7, for_s: 1}
