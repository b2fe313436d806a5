name: restore
mode: quorum
backend: sim
settings: {segment_kb: 16}
time_limit_s: 1
workload: {clients: 2, rate: 20}
steps:
  - wait: {acknowledged: 5}
  - {remove-member: {}, target: replica, as: removed}
  - heal: removed
  - wait: {caught-up: all}
  - {backup: {}, target: primary}
  - wait: {acknowledged: 5}
  - restore: {}
  - wait: {acknowledged: 5}
