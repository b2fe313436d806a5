# The store wrongly treats entries that were written during a flush as flushed, so a power cut loses them. Flushes
# take longer than cutting the power of all nodes, so each node loses power during a flush.
name: lose-last-group-commit-batch
mode: sync
time_limit_s: 15
operation_timeout_s: 6
workload: {clients: 40, rate: 60}
settings: {bug: lose-last-group-commit-batch, timeout_ms: 5000}
faults:
  - {slow-disk: {delay_ms: 1500}, target: all, at_s: 1, for_s: 13}
  - {power-cut: {}, target: all, at_s: 8, for_s: 2}
