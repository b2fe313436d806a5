name: 14c-redis-min-replicas
system: redis
mode: async
settings: {failover: sentinel, parameters: {min-replicas-to-write: 1, min-replicas-max-lag: 2}}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 30}
time_limit_s: 15
recovery_s: 60
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, for_s: 12}
