# The plan of `make nightly-vm`: every mode in every fault scenario, and one mode with single faults.
# The fault scenarios include combinations, in which each new seed tests other rounds.
# Each test case runs once, with the same timeouts with and without KVM. The budget applies to each shard.
name: acked-vms
budget: 3h
run_limit: 15m
keep: {size: 300M}
matrix:
  - scenarios: matrix
    backend: [vagrant]
    seeds: {fixed: [], new: 1}
  - faults:
      - partition
      - flaky
      - kill
      - stop
      - pause
      - slow
      - power-cut
      - disk-loss
      - slow-disk
      - flush-stall
      - flush-error
      - lying-flush
      - bit-rot
      - clock-drift
      - clock-jump
    exclude: ["*-replica.*", "*-holder.*"]
    modes: [semi_sync]
    backend: [vagrant]
    set: {time_limit_s: 12}
    seeds: {fixed: [], new: 1}
  - faults: ["disk-full:primary"] # the store notices a full disk only when it needs a new file for its log
    modes: [semi_sync]
    backend: [vagrant]
    set: {time_limit_s: 12, settings.segment_kb: 16}
    seeds: {fixed: [], new: 1}
