name: 15d-valkey-wait-soak
system: valkey
mode: semi_sync_memory
settings: {version: "9.1.0", wait: 1, failover: automatic}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 30}
time_limit_s: 60
recovery_s: 60
faults:
  - {kill: {}, target: primary, at_s: 2, for_s: 5, every_s: 60}
  - {partition: {shape: primary-cut-off}, at_s: 14, for_s: 5, every_s: 60}
  - {pause: {}, target: primary, at_s: 26, for_s: 5, every_s: 60}
  - {power-cut: {}, target: primary, at_s: 38, for_s: 5, every_s: 60}
  - {disk-loss: {}, target: primary, at_s: 50, for_s: 1, every_s: 60}
