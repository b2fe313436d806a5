# Secondaries flush each batch at once, so on a fast disk a write is unflushed only very briefly.
name: 32a-mongodb-journal-unflushed
system: mongodb
mode: quorum
settings: {version: "8.3.7", j: false}
workload: {name: append, reads: 0}
time_limit_s: 4
faults:
  - {slow-disk: {delay_ms: 200}, target: all, at_s: 1, for_s: 2.2}
  - {power-cut: {}, target: all, at_s: 3, for_s: 0.3, when: acknowledged}
