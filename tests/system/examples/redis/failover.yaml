name: redis-failover
description: >-
  The primary is isolated from its replicas, keeps acknowledging, and crashes. An operator promotes a replica.
  When the old primary returns, it follows the new one, and the writes that only it had are lost.
system: ./acked_redis.py:RedisSystem
mode: async
nodes: 3
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: primary-isolated}, target: primary, at_s: 1.5, for_s: 2.5, until: new-primary, as: cut}
  - {kill: {}, target: $cut, at_s: 2.5, for_s: 2, before: [{that: acknowledged, since: cut, count: 20}]}
  - {promote: {}, target: n2, at_s: 3.5}
expect: {loss: shown}
