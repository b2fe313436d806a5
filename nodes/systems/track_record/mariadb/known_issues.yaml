10a-mariadb-semi-sync-timeout:
  setting: semi-sync, rpl_semi_sync_master_timeout=500
  fault: the primary is isolated and killed; the most advanced replica is promoted
  documented: After the timeout the primary continues with asynchronous replication.
  source: https://mariadb.com/kb/en/semisynchronous-replication/
  verdict: failed
  loses: true
  ci: true

10b-mariadb-async-failover:
  setting: asynchronous replication
  fault: the primary is isolated and killed; the most advanced replica is promoted
  documented: A failover loses the transactions that had not reached a replica.
  source: https://mariadb.com/kb/en/semisynchronous-replication/
  verdict: failed
  loses: true

11a-mariadb-after-commit:
  setting: semi-sync, AFTER_COMMIT; reads are assumed to be durable
  fault: the primary is isolated and killed; the most advanced replica is promoted
  documented: With AFTER_COMMIT other clients can read a transaction before a replica has it.
  source: https://mariadb.com/kb/en/semisynchronous-replication/
  verdict: failed
  loses: false
  checker: dirty-read

11b-mariadb-after-sync:
  setting: semi-sync, AFTER_SYNC, no timeout, all logs flushed
  fault: the primary is isolated and killed; the most advanced replica is promoted
  documented: With AFTER_SYNC no client sees a transaction before a replica has it.
  source: https://mariadb.com/kb/en/semisynchronous-replication/
  verdict: passed
  loses: false

12a-mariadb-relay-log-unflushed:
  setting: semi-sync, sync_relay_log=10000 (the default), file positions
  fault: the primary and its lagging replica lose power; the replica is promoted
  documented: A replica acknowledges before it flushes its relay log, unless sync_relay_log is 1.
  source: https://github.com/mariadb-corporation/mariadb-docs/pull/844
  verdict: failed
  loses: true
  tries: 3

12b-mariadb-relay-log-flushed:
  setting: semi-sync, sync_relay_log=1, file positions
  fault: the primary and its lagging replica lose power; the replica is promoted
  documented: With sync_relay_log=1 a replica flushes each event before it acknowledges.
  source: https://github.com/mariadb-corporation/mariadb-docs/pull/844
  verdict: passed
  loses: false

13a-mariadb-relay-log-applied:
  setting: semi-sync, AFTER_SYNC, no timeout, all logs flushed
  fault: the primary crashes; its lagging replica applies the relay log and is promoted
  documented: An acknowledged transaction is in a replica's relay log.
  source: https://mariadb.com/kb/en/semisynchronous-replication/
  verdict: passed
  loses: false
  ci: true

13b-mariadb-relay-log-purged:
  setting: semi-sync, AFTER_SYNC, no timeout, all logs flushed
  fault: the primary crashes; its lagging replica restarts and is promoted
  shows: 13b-mariadb-relay-log-purged
  source: https://github.com/mariadb-corporation/mariadb-docs/pull/844
  verdict: failed
  loses: true
  ci: true

13c-mariadb-soak:
  setting: semi-sync, AFTER_SYNC, no timeout, all logs flushed; automatic failover
  fault: kills, partitions, power cuts, pauses and disk losses, one after the other
  documented: An acknowledged transaction is in a replica's relay log.
  source: https://mariadb.com/kb/en/semisynchronous-replication/
  verdict: passed
  loses: false
  soak: true

13f-mariadb-binlog-flush-fails:
  setting: semi-sync, AFTER_SYNC, no timeout, all logs flushed
  fault: a flush of the primary's binary log fails; half a second later its power is cut
  documented: With sync_binlog=1 a crash loses no committed transaction of the binary log.
  shows: 13f-mariadb-binlog-flush-fails
  source: https://mariadb.com/kb/en/replication-and-binary-log-system-variables/#sync_binlog
  verdict: failed
  checker: liveness
  tries: 3
  new: true
  open: It was reproduced in 1 of 10 runs. Usually the error hits InnoDB's log, and then the server stops in time.

13h-mariadb-reconnect-deadlock:
  setting: semi-sync, no timeout, slave_net_timeout=4, one replica
  fault: the primary is isolated from its replica five times
  shows: 13h-mariadb-reconnect-deadlock
  source: https://mariadb.com/kb/en/replication-and-binary-log-system-variables/#slave_net_timeout
  verdict: failed
  checker: liveness
  tries: 3
  new: true
