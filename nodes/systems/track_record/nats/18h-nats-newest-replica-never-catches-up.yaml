name: 18h-nats-newest-replica-never-catches-up
system: nats
mode: quorum
settings: {version: "2.15.1", sync_interval: always}
workload: {name: append, clients: 6, rate: 40}
time_limit_s: 30
recovery_s: 60
faults:
  - {pin-clients: {}, target: primary, at_s: 1, for_s: 3, as: old}
  - {partition: {shape: primary-isolated}, target: $old, at_s: 2, for_s: 23}
  - {kill: {}, target: new-primary, at_s: 13, for_s: 0.5}
