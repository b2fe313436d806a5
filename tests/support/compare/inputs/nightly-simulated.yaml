name: simulated
budget: 2h
matrix:
  - {scenarios: [primary-destroyed], modes: [async, quorum], backend: [sim], seeds: {fixed: [1], new: 0}}
  - {generated: all, backend: [sim], seeds: {fixed: [1, 2], new: 0}}
