name: 09-postgresql-hidden-commit
system: postgresql
mode: sync
settings: {failover: automatic, failover_after_s: 60, parameters: {synchronous_commit: remote_apply}}
operation_timeout_s: 30
# The background writer makes the commit visible within 15 s, so the first read must follow it immediately.
workload:
  name: script
  clients: 1
  calls:
    - {at: 2, by: 0, f: append, args: [hidden, 2000]}
    - {at: 9, by: 0, f: get_within, args: [hidden, 0], node: n3}
    - {at: 11, by: 0, f: get_within, args: [hidden, 0], node: n3}
time_limit_s: 12
faults:
  - {pause: {}, target: n2, at_s: 0.5, for_s: 8}
  - {operate: {method: reclone}, target: n3, at_s: 3}
