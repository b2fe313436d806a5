10c-mysql-semi-sync-timeout:
  setting: semi-sync, rpl_semi_sync_source_timeout=500
  fault: the primary is isolated and killed; the most advanced replica is promoted
  documented: After the timeout the source reverts to asynchronous replication.
  source: https://dev.mysql.com/doc/refman/8.4/en/replication-semisync.html
  verdict: failed
  loses: true

11c-mysql-after-commit:
  setting: semi-sync, AFTER_COMMIT; reads are assumed to be durable
  fault: the primary is isolated and killed; the most advanced replica is promoted
  documented: With AFTER_COMMIT other clients can see a transaction before a replica has acknowledged it.
  source: https://dev.mysql.com/doc/refman/8.4/en/replication-options-source.html
  verdict: failed
  loses: false
  checker: dirty-read

11d-mysql-after-sync:
  setting: semi-sync, AFTER_SYNC, no timeout, all logs flushed
  fault: the primary is isolated and killed; the most advanced replica is promoted
  documented: With AFTER_SYNC all clients see a transaction only after a replica has acknowledged it.
  source: https://dev.mysql.com/doc/refman/8.4/en/replication-options-source.html
  verdict: passed
  loses: false

11e-mysql-restart-exposes-commits:
  setting: semi-sync, AFTER_SYNC, no timeout, all logs flushed
  fault: the primary restarts while commits wait, then a failover
  documented: A primary that restarts commits the transactions that no replica has acknowledged. It must be discarded.
  source: https://bugs.mysql.com/bug.php?id=99370
  verdict: failed
  loses: false
  checker: dirty-read
  tries: 3

12c-mysql-relay-log-unflushed:
  setting: semi-sync, sync_relay_log=10000 (the default)
  fault: the primary and its lagging replica lose power; the replica is promoted
  documented: A replica flushes its relay log only after every sync_relay_log events.
  source: https://dev.mysql.com/doc/refman/8.4/en/replication-options-replica.html
  verdict: failed
  loses: true
  tries: 3

12d-mysql-relay-log-flushed:
  setting: semi-sync, sync_relay_log=1
  fault: the primary and its lagging replica lose power; the replica is promoted
  documented: With sync_relay_log=1 a replica flushes each event.
  source: https://dev.mysql.com/doc/refman/8.4/en/replication-options-replica.html
  verdict: passed
  loses: false

13d-mysql-relay-log-kept:
  setting: semi-sync, all logs flushed, relay_log_recovery=0 (the default)
  fault: the primary crashes; its lagging replica restarts and is promoted
  documented: An acknowledged transaction is in a replica's relay log.
  source: https://dev.mysql.com/doc/refman/8.4/en/replication-semisync.html
  verdict: passed
  loses: false

13e-mysql-relay-log-recovery:
  setting: semi-sync, all logs flushed, relay_log_recovery=1
  fault: the primary crashes; its lagging replica restarts and is promoted
  documented: With relay_log_recovery a replica begins a new relay log when it starts, and fetches the rest from the source.
  source: https://dev.mysql.com/doc/refman/8.4/en/replication-options-replica.html
  verdict: failed
  loses: true

13g-mysql-lost-acknowledgement:
  setting: semi-sync, AFTER_SYNC, no timeout; all clients write to one row
  fault: the replica's messages to the primary are dropped for 8 s
  documented: If its acknowledgement is lost, a commit still waits after the replica has reconnected. The
    acknowledgement of a later commit releases it.
  source: https://bugs.mysql.com/bug.php?id=104015
  verdict: failed
  checker: liveness

13i-mysql-rebooted-after-a-failed-flush:
  setting: one server, all logs flushed
  fault: a flush fails, and the machine is power-cycled before the server restarts; later it loses power
  documented: With innodb_flush_log_at_trx_commit=1 a crash loses no committed transaction.
  source: https://dev.mysql.com/doc/refman/8.4/en/innodb-parameters.html#sysvar_innodb_flush_log_at_trx_commit
  verdict: passed
  loses: false

13j-mysql-replica-ahead-after-a-failed-flush:
  setting: semi-sync, all logs flushed
  fault: a flush of the primary's binary log fails, and the machine is power-cycled before the server restarts
  shows: 13j-mysql-replica-ahead-after-a-failed-flush
  source: https://dev.mysql.com/doc/refman/8.4/en/replication-options-binary-log.html#sysvar_sync_binlog
  verdict: failed
  checker: liveness
  tries: 3
  new: true
  open: It was reproduced in 0 of 6 runs of this scenario, and in 2 of 3 runs of a longer one on a busy host.

25a-mysql-repeatable-read:
  setting: repeatable read (the default), checked against the model repeatable-read (Adya's PL-2.99)
  fault: none
  documented: Repeatable read allows G2-item, G-single and lost updates, and violates internal consistency.
  source: https://jepsen.io/analyses/mysql-8.0.34
  verdict: failed
  loses: false
  checker: transactions

25b-mysql-serializable:
  setting: serializable, checked against the model serializable
  fault: none
  documented: Jepsen found no anomaly at serializable on a single server.
  source: https://jepsen.io/analyses/mysql-8.0.34
  verdict: passed
  loses: false
