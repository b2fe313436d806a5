name: async-all-lose-power
description: 'Mode async: all nodes lose power at once under full load (was every acknowledged write flushed to disk?)'
system: redis
nodes: 3
backend: local
ip: 4
config:
- redis.conf
thresholds: middle
workload: {name: append, clients: 32, rate: 2000.0}
time_limit_s: 3.1
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 91.5
log_limit_mb: 64
seed: 224348134070035
final_power_cut: auto
disk_log: auto
steps:
- {wait: {acknowledged: 50}, within_s: 61.0}
- {sleep: 0.75}
- {wait: {tried: 1000, seconds: 2.0}, within_s: 18.0}
- {wait: next-write, within_s: 16.0}
- repeat: {times: 5, within_s: 8.0}
  steps:
  - {power-cut: {volatile_cache: true}, target: all, as: affected, or: power-cut}
  - {sleep: 0.3}
  - {heal: affected}
  - {check: {took-effect: affected}}
  - {wait: next-write, within_s: 8.0, else: skip}
  - {sleep: 0.3}
  - {wait: next-write, within_s: 8.0, else: skip}
- {sleep: 1.5}
