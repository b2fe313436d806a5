# An example plan for `acked nightly`. It runs as it is; replace the matrix with your own scenarios and systems.
budget: 30m
seeds: {fixed: [1, 2]}
keep: {size: 500M}
matrix:
  - scenarios: [01-async-failover, 06-semi-sync-finds-the-holder]
    systems: [reference]
    backend: [sim, local]
