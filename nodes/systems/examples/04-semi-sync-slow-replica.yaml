name: 04-semi-sync-slow-replica
description: >-
  One of three replicas is slow. The other replicas confirm the writes, so the latency does not increase.
mode: semi_sync
nodes: 4
settings: {failover: automatic}
workload: {name: append, clients: 16, rate: 20}
time_limit_s: 5
faults:
  - {slow: {share: 0.8, period_s: 0.5}, target: n4, at_s: 2, for_s: 2.5}
expect: {latency: {during: slow, ratio_at_most: 10}, loss: none}
