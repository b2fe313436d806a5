# An example plan for virtual machines. It runs as it is; add your own system under `systems`.
# The test cases that do not fit into the budget are deferred to later nightly runs.
# With one shard, it fits into the free runner minutes of a private repository on GitHub.
budget: 40m
run_limit: 15m
keep: {size: 300M}
matrix:
  - scenarios: matrix
    systems: [reference]
    modes: [async, semi_sync, sync]
    backend: [vagrant]
    set: {time_limit_s: 12}
    rotate: true
