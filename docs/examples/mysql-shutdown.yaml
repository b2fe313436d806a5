name: mysql-shutdown
description: The primary shuts down while commits wait for its replicas, and is then replaced.
system: mysql
mode: semi_sync
operation_timeout_s: 10
steps:
  - wait: {acknowledged: 20}
  - {kill: {}, target: replicas, as: replicas}
  - sleep: 1
  - {stop: {}, target: last-primary, as: old}
  - heal: replicas
  - wait: replicas-recovered
  - {promote: {}, target: most-advanced}
  - heal: old
  - wait: {acknowledged: 20}
