name: async-loss
mode: async
time_limit_s: 7
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, for_s: 2, as: old}
  - {kill: {}, target: $old, at_s: 2, for_s: 4}
