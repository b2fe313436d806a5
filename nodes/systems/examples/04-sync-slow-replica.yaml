name: 04-sync-slow-replica
description: >-
  One replica of three is slow, and every write waits for it.
mode: sync
nodes: 4
settings: {failover: automatic}
workload: {name: append, clients: 16, rate: 20}
time_limit_s: 5
faults:
  - {slow: {share: 0.8, period_s: 0.5}, target: n4, at_s: 2, for_s: 2.5}
expect: {latency: {during: slow, ratio_at_least: 3}, loss: none}
