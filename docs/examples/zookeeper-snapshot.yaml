name: zookeeper-snapshot
description: A random bit flips on a follower that has copied its data from the leader. It often hits the snapshot.
system: zookeeper
mode: quorum
thresholds: high
workload: {name: append, rate: 200}
steps:
  - wait: {acknowledged: 300}
  # The server refuses to start with a damaged log, so Acked rebuilds it, and its leader sends a snapshot.
  - {kill: {}, target: replica, as: follower}
  - {bit-rot: {record: true}, target: $follower}
  - heal: follower
  - {wait: {caught-up: all}, within_s: 60}
  - wait: {acknowledged: 20}
  - {kill: {}, target: $follower, as: again}
  - {bit-rot: {}, target: $again}
  - heal: again
  - {wait: {caught-up: all}, within_s: 60}
