name: 16a-redis-empty-restart
system: redis
mode: async
settings: {parameters: {appendonly: no}}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 50}
time_limit_s: 5
faults:
  - {kill: {}, target: primary, at_s: 2, for_s: 0.2}
