name: raft-restarts
description: The leader is replaced twice, and then all nodes are killed and restart.
system: ./system.py:RaftSystem
mode: quorum
time_limit_s: 7
faults:
  - {kill: {}, target: primary, at_s: 0.3, for_s: 0.1, until: new-primary}
  - {kill: {}, target: primary, at_s: 1, for_s: 0.1, until: new-primary}
  - {kill: {}, target: all, at_s: 4, for_s: 0.3}
