name: async-all-lose-power
description: 'Mode async: all nodes lose power at once under full load (was every acknowledged write flushed to disk?)'
system: redis
mode: async
nodes: 1
backend: local
ip: 4
config:
  files:
  - redis.conf
  taken:
  - name: appendonly
    value: 'yes'
    origin: redis.conf:1
  - name: appendfsync
    value: always
    origin: redis.conf:2
  left_out: {}
  loose: []
  followed: []
  from_host: []
  warnings: []
  beside: []
  watched: []
  answers:
  - name: appendonly
    value: 'yes'
    origin: redis.conf:1
    written: 'yes'
  - name: appendfsync
    value: always
    origin: redis.conf:2
    written: always
  - name: no-appendfsync-on-rewrite
    value: 'no'
    origin: the server's default
    written: null
  - name: aof-load-truncated
    value: 'yes'
    origin: the server's default
    written: null
  - name: save
    value: 3600 1 300 100 60 10000
    origin: the server's default
    written: null
  - name: stop-writes-on-bgsave-error
    value: 'yes'
    origin: the server's default
    written: null
  - name: min-replicas-to-write
    value: '0'
    origin: the server's default
    written: null
  - name: min-replicas-max-lag
    value: '10'
    origin: the server's default
    written: null
  - name: repl-timeout
    value: '60'
    origin: the server's default
    written: null
  - name: replica-read-only
    value: 'yes'
    origin: the server's default
    written: null
  - name: maxmemory
    value: '0'
    origin: the server's default
    written: null
  - name: maxmemory-policy
    value: noeviction
    origin: the server's default
    written: null
  - name: protected-mode
    value: 'no'
    origin: Acked
    written: 'no'
  - name: repl-diskless-sync-delay
    value: '0'
    origin: Acked
    written: '0'
workload: {name: append, clients: 32, rate: 2000.0}
time_limit_s: 3.1
operation_timeout_s: 1.0
ready_s: 60.0
recovery_s: 91.5
log_limit_mb: 64
seed: 224348134070035
expect:
  loss: none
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
