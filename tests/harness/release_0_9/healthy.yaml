name: healthy
mode: quorum
backend: sim
time_limit_s: 1
workload: {clients: 2, rate: 20}
steps:
  - sleep: 0.5
  - {kill: {}, target: primary}
