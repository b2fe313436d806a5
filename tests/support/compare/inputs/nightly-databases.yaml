name: databases
budget: 100h
matrix:
  - {scenarios: matrix, systems: [postgresql, redis], backend: [local, vagrant], seeds: {fixed: [1], new: 0}}
