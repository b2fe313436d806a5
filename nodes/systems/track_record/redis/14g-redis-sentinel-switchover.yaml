name: 14g-redis-sentinel-switchover
system: redis
mode: async
settings: {failover: sentinel}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 30}
time_limit_s: 20
recovery_s: 60
faults:
  - {switchover: {}, target: replica, at_s: 2}
