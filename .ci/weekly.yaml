# The plan of `make test-plan`: the fault scenarios, the example scenarios and fuzzing, on the reference store.
# The last two entries run the fault scenarios and fuzzing on the file mirror.
name: acked
budget: 60m
jobs: 2
keep: {size: 300M}
matrix:
  - {scenarios: matrix, backend: [local], seeds: {fixed: [], new: 1}}
  - {scenarios: [examples], backend: [local], share: 3}
  - {scenarios: [examples], backend: [sim], seeds: {fixed: [1, 2, 3], new: 20}}
  - {generated: all, backend: [local], seeds: {fixed: []}, share: 10}
  - scenarios: matrix
    exclude: ["replica-lags.*"]
    systems: [mirror]
    modes: [async, semi_sync_memory, sync]
    backend: [local]
    set: {combinations_s: 60}
    seeds: {fixed: [], new: 1}
  - {generated: all, systems: [mirror], backend: [local], seeds: {fixed: []}, share: 10}
