budget: 5m
jobs: 1
shrink: 0
seeds: {fixed: [1], new: 0}
matrix:
  - {scenarios: [primary-destroyed], systems: [postgresql], config: [postgresql.conf]}
