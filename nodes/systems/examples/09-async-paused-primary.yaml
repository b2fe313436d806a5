name: 09-async-paused-primary
description: >-
  The primary is paused, and another node takes over. When the old primary resumes, it is fenced: it acknowledges
  only writes that the new primary has.
mode: async
nodes: 3
settings: {failover: automatic}
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 5
faults:
  - {pause: {}, target: primary, at_s: 1.5, for_s: 2.5}
expect: {fenced: shown, failover: shown}
