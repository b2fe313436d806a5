name: 14a-redis-failover
system: redis
mode: async
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 7
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, as: cut}
  - {kill: {}, target: $cut, at_s: 3}
  - {promote: {}, target: most-advanced, at_s: 4}
