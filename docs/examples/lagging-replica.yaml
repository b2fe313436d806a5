name: lagging-replica
description: A replica falls behind. Then the primary crashes.
mode: semi_sync
time_limit_s: 7
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1.5, for_s: 2}
  - {kill: {}, target: primary, at_s: 3, for_s: 3}
