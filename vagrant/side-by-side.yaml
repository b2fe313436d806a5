# A scenario for comparing backends. It kills the primary, and then isolates the next primary.
name: side-by-side
mode: quorum
time_limit_s: 15
ready_s: 90
recovery_s: 60
workload: {rate: 60}
faults:
  - {kill: {}, target: primary, at_s: 2, for_s: 3}
  - {partition: {shape: primary-isolated}, at_s: 8, for_s: 4}
