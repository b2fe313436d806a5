name: 13h-mariadb-reconnect-deadlock
system: mariadb
mode: semi_sync
nodes: 2
ready_s: 180
recovery_s: 40
# Many rows, so that known issue 13g cannot be the cause.
workload: {name: append, clients: 1, rate: 20, lists: 100}
time_limit_s: 82
# TCP backs off exponentially, so after each partition the old connection is silent beyond slave_net_timeout.
# The deadlock then depends on a race.
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, for_s: 7.5}
  - {partition: {shape: primary-isolated}, at_s: 19, for_s: 7.5}
  - {partition: {shape: primary-isolated}, at_s: 37, for_s: 7.5}
  - {partition: {shape: primary-isolated}, at_s: 55, for_s: 7.5}
  - {partition: {shape: primary-isolated}, at_s: 73, for_s: 7.5}
