name: 14b-redis-sentinel-partition
system: redis
mode: async
settings: {failover: sentinel}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 30}
time_limit_s: 15
recovery_s: 60
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, for_s: 12}
