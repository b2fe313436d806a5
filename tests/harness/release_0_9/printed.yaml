name: quorum-primary-destroyed
description: 'Mode quorum: the primary is destroyed before it has replicated its latest writes (did a replica have every acknowledged write?)'
system: reference
mode: quorum
nodes: 3
backend: sim
ip: 4
thresholds: low
workload: {name: append, clients: 8, rate: 200.0}
time_limit_s: 1.05
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 20.0
log_limit_mb: 64
seed: 200926049103733
final_power_cut: auto
disk_log: auto
steps:
- {wait: {acknowledged: 50}, within_s: 63.8}
- {sleep: 0.15}
- {wait: next-write, within_s: 18.8}
- {partition: {shape: primary-isolated, brief: true}, target: primary, as: alone}
- {sleep: 0.15}
- {wait: {stored-alone: alone, since: alone, seconds: 3.0}, within_s: 21.8}
- {wait: {tried: 5, of: alone, since: alone, seconds: 0.15}, within_s: 18.95}
- {power-cut: {}, target: $alone, as: destroyed, or: kill}
- {disk-loss: {}, target: $destroyed, as: erased}
- {heal: alone}
- {sleep: 0.3}
- {wait: next-write, within_s: 3.8, else: continue}
- {heal: erased}
- {heal: destroyed}
- {wait: next-write, within_s: 1.5, else: continue}
- {wait: {caught-up: all}, within_s: 1.0, else: continue}
- {sleep: 0.2}
