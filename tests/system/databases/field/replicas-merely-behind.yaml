name: replicas-merely-behind
system: mariadb
mode: async
workload: {name: append, clients: 32, lists: 64, rate: 0}
time_limit_s: 40
settings: {failover: automatic}
