# The plan of `make -C docs vm-report`: only the first entry of nightly-vms.yaml, with time for emulated processors.
name: acked-vms
budget: 5h
run_limit: 15m
matrix:
  - scenarios: matrix
    backend: [vagrant]
    seeds: {fixed: [], new: 1}
