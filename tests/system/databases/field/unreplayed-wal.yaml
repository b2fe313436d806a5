name: unreplayed-wal
description: A standby restarts, flushes WAL without replaying it, and is promoted after the primary has been destroyed.
system: ./unreplayed_wal.py:PausingSystem
mode: async
nodes: 2
workload: {name: append, clients: 4, rate: 100}
steps:
  - wait: {acknowledged: 300}
  - {power-cut: {}, target: n2, as: cut}
  - heal: cut
  - wait: {caught-up: cut}
  - {operate: {method: pause_replay}, target: n2}
  - wait: {acknowledged: 300}
  - {disk-loss: {}, target: n1}
  - {promote: {}, target: n2}
  - wait: {acknowledged: 20}
