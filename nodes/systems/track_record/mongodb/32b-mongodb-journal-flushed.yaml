# Secondaries flush each batch at once, so on a fast disk a write is unflushed only very briefly.
name: 32b-mongodb-journal-flushed
system: mongodb
mode: quorum
settings: {version: "8.3.7", j: true}
workload: {name: append, reads: 0}
time_limit_s: 4
steps:
  - sleep: 1
  - {slow-disk: {delay_ms: 200}, target: all, as: slow}
  - sleep: 2
  - {wait: next-write, within_s: 5, else: continue}
  - {power-cut: {}, target: all, as: cut}
  - sleep: 0.2
  - heal: slow
  - sleep: 0.1
  - heal: cut
  - sleep: 0.7
