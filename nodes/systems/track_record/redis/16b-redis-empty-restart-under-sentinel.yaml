name: 16b-redis-empty-restart-under-sentinel
system: redis
mode: async
settings: {failover: sentinel, failover_after_s: 5, parameters: {appendonly: no}}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 5
faults:
  - {kill: {}, target: primary, at_s: 2, for_s: 0.2}
