budget: 5m
jobs: 1
shrink: 0
seeds: {fixed: [], new: 1}
matrix:
  - {scenarios: [failing.yaml], backend: [local]}
