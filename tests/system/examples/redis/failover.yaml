name: redis-failover
description: >-
  The primary is isolated from its replicas, keeps acknowledging, and crashes. An operator promotes a replica.
  When the old primary returns, it follows the new one, and the writes that only it had are lost.
system: ./acked_redis.py:RedisSystem
mode: async
nodes: 3
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
steps:
  - sleep: 1.5
  - {partition: {shape: primary-isolated}, target: primary, as: cut}
  - sleep: 1
  - wait: {acknowledged: 20, since: cut}
  - {kill: {}, target: $cut, as: crash}
  - sleep: 1
  - {promote: {}, target: n2}
  - sleep: 0.5
  - {wait: new-primary, within_s: 5, else: continue}
  - heal: cut
  - sleep: 0.5
  - heal: crash
  - sleep: 1.5
expect: {loss: shown}
