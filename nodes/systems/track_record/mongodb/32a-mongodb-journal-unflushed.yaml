name: 32a-mongodb-journal-unflushed
system: mongodb
mode: quorum
settings: {version: "8.3.7", j: false}
time_limit_s: 3
faults:
  - {power-cut: {}, target: all, at_s: 2, for_s: 0.3, when: acknowledged}
