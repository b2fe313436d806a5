name: raft-restarts
description: The leader is replaced twice, and then all nodes are killed and restart.
system: ./system.py:RaftSystem
mode: quorum
time_limit_s: 7
steps:
  - sleep: 0.3
  - {kill: {}, target: primary, as: first}
  - sleep: 0.1
  - {wait: new-primary, within_s: 5, else: continue}
  - heal: first
  - sleep: 0.6
  - {kill: {}, target: primary, as: second}
  - sleep: 0.1
  - {wait: new-primary, within_s: 5, else: continue}
  - heal: second
  - sleep: 2.9
  - {kill: {}, target: all, as: outage}
  - sleep: 0.3
  - heal: outage
  - sleep: 2.7
