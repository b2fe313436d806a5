# Acked's own nightly run on virtual machines: every mode in every fault scenario and with every single fault.
# A run takes about a minute, so each nightly run covers only some of the single faults, in rotation.
name: acked-vms
budget: 270m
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
    backend: [vagrant]
    set: {time_limit_s: 12}
    rotate: true
  - faults: [disk-full] # the store notices a full disk only when it needs a new file for its log
    backend: [vagrant]
    set: {time_limit_s: 12, settings.segment_kb: 16}
    rotate: true
