budget: 10m
jobs: 1
shrink: 0.5
seeds: {fixed: [1], new: 0}
known: known.yaml
keep: {passed: 0s}
matrix:
  - {scenarios: [healthy.yaml, accepted.yaml]}
  - {scenarios: [failing.yaml], seeds: {fixed: [], new: 1}}
