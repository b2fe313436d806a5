# The plan of the job `local` in our nightly workflow: the fault scenarios that only the local backend can run.
# It includes partial-writes, because the power cuts of virtual machines rarely tear a write, and combinations,
# because only local machines have its disk log and its crashes at a system call.
name: acked-local
budget: 1h
keep: {size: 300M}
matrix:
  - scenarios: [crash-points, disk-log, partial-writes, combinations]
    backend: [local]
    seeds: {fixed: [], new: 1}
