# Acked's own night: the failures, the textbook cases with real processes and in simulation, and generated faults.
# The file mirror gets the failures and generated faults, too.
name: acked
budget: 60m
jobs: 2
keep: {size: 300M}
matrix:
  - {failures: all, machines: [local], seeds: {fixed: [], new: 1}}
  - {scenarios: [textbook], machines: [local], share: 3}
  - {scenarios: [textbook], machines: [sim], seeds: {fixed: [1, 2, 3], new: 20}}
  - {generated: all, machines: [local], seeds: {fixed: []}, share: 10}
  - failures: all
    exclude: ["replica-lags.*"]
    systems: [mirror]
    modes: [async, semi_sync_memory, sync]
    machines: [local]
    seeds: {fixed: [], new: 1}
  - {generated: all, systems: [mirror], machines: [local], seeds: {fixed: []}, share: 10}
