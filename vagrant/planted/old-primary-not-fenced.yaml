# A primary is cut off with writes that nobody else has. It is paused, and the others replace it. When it wakes, it goes
# on as the primary: its log is longer than the new primary's, so it voted for nobody.
# The lease outlasts the proof of the partition, which takes seconds on a slow machine.
name: old-primary-not-fenced
mode: quorum
time_limit_s: 19
workload: {rate: 60}
settings: {bug: old-primary-not-fenced, lease_ms: 5000, election_ms: 5500}
faults:
  - {partition: {shape: primary-isolated}, at_s: 2, for_s: 12, as: old}
  - {pause: {}, target: $old, at_s: 3, for_s: 12}
