# The primary is isolated with writes that no replica has. It is paused, and the replicas elect a new primary. When it
# resumes, it still acts as the primary, because its log is longer and it did not vote.
# The lease is long because collecting evidence of the partition takes seconds on a slow machine.
name: old-primary-not-fenced
mode: quorum
time_limit_s: 19
workload: {rate: 60}
settings: {bug: old-primary-not-fenced, lease_ms: 5000, election_ms: 5500}
faults:
  - {partition: {shape: primary-isolated}, at_s: 2, for_s: 12, as: old}
  - {pause: {}, target: $old, at_s: 3, for_s: 12}
