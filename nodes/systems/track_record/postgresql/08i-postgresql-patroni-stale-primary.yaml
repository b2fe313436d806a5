name: 08i-postgresql-patroni-stale-primary
system: patroni
mode: async
ready_s: 180
recovery_s: 40
guarantee: no acknowledged write is lost
workload: {name: append, clients: 4, rate: 20}
time_limit_s: 56
faults:
  - {stop: {}, target: primary, at_s: 2, for_s: 18}   # a clean stop, so that this failover loses nothing
  - {kill: {keep_coordinator: true}, target: primary+replicas, at_s: 17, for_s: 35}
