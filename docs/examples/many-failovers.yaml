name: many-failovers
description: The primary crashes every eight seconds, while the clients write.
mode: semi_sync
time_limit_s: 125
faults:
  - {kill: {}, target: primary, at_s: 3, for_s: 4, every_s: 8}
