name: 08k-postgresql-patroni-stuck-handshake
system: patroni
mode: semi_sync
settings: {patroni: {synchronous_mode_strict: true, ttl: 60}, parameters: {wal_receiver_timeout: 2s}}
ready_s: 180
recovery_s: 80
workload: {name: append, clients: 4, rate: 20, replica_reads: 0}
time_limit_s: 8
# The long ttl rules out a failover.
# The standbys reconnect during the pause, and the power fails before the primary has answered them.
faults:
  - {pause: {}, target: primary, at_s: 1, for_s: 5, as: old}
  - {power-cut: {}, target: $old, at_s: 5.5, for_s: 1}
