name: 13g-mysql-lost-acknowledgement
system: mysql
mode: semi_sync
nodes: 2
settings: {version: "9.6.0"}
ready_s: 180
# All writes go to one row, because a commit to another row would release the primary.
workload: {name: append, clients: 2, rate: 50, lists: 1, length: 1000, deletes: false}
time_limit_s: 10
faults:
  # The partition outlasts replica_net_timeout. Otherwise TCP would deliver the acknowledgement late.
  - {partition: {shape: one-way, direction: deaf}, target: n1, at_s: 1, for_s: 8}
