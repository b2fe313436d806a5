# Replicas confirm entries that are only in their page caches. Slow flushes expose the early acknowledgement.
name: ack-before-replica-flush
mode: sync
time_limit_s: 12
workload: {rate: 50}
settings: {bug: ack-before-replica-flush}
faults:
  - {slow-disk: {delay_ms: 500}, target: replicas, at_s: 2, for_s: 7}
