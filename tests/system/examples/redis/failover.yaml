name: redis-failover
description: >-
  The primary loses its replicas and goes on acknowledging; it dies, and an operator promotes a replica. When the
  old primary is back, it follows the new one, and what it had acknowledged alone is gone.
system: ./acked_redis.py:RedisSystem
mode: async
nodes: 3
workload: {name: append, clients: 8, rate: 300}
time_limit_s: 6
faults:
  - {partition: {shape: primary-isolated}, target: primary, at_s: 1.5, for_s: 1.8, as: cut}
  - {kill: {}, target: $cut, at_s: 2.5, for_s: 2}
  - {promote: {}, target: n2, at_s: 3.5}
expect: {loss: shown}
