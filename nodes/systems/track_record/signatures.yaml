# The bugs that Acked recognizes in any run. The manual and the reports take their descriptions from here.
# The class `Signature` describes the fields.
# If a finding matches several entries, the first one applies.

21d-etcd-log-trusted-after-a-failed-flush:
  systems: [etcd]
  seen_in: etcd 3.4.23 and 3.5.30
  settings: {unsafe-no-fsync: "false"}
  events:
    - faults: [flush-error]
    - log: failed to save (state|Raft hard state).*input/output error
    - log: restarting (local )?member
    - faults: [power-cut]
  outage: true
  last_line: conflict with committed entry|tocommit.* is out of range
  loses: later writes
  corrupts: true
  cause: After a failed flush, etcd restarted and read its log from the page cache, so a power cut left a gap on the disk
    and removed all later entries.
  fix: After a disk error, power-cycle the machine before etcd starts again, instead of restarting only the process.
    `acked run 21e-etcd-rebooted-after-a-failed-flush` tests this.

20a-etcd-stale-read:
  systems: [etcd]
  seen_in: etcd 3.4.23
  since: 3.4.20
  fixed_in: [3.4.42, 3.5.28, 3.6.9]
  events:
    - faults: [pause]
    - {log: "waiting for ReadIndex response took too long, retrying", node: any}
  stale_reads: true
  cause: A retried read request reused its id, so an old answer to a heartbeat let a paused former leader serve a stale read.

34-etcd-crash-during-compaction:
  systems: [etcd]
  seen_in: etcd 3.4.23
  fixed_in: [3.4.32, 3.5.14]
  settings: {unsafe-no-fsync: "false"}
  events:
    - faults: [kill, power-cut]
    - log: resume scheduled compaction
  corrupts: true
  damage: the revision after log entry
  cause: A member crashed during a compaction that had removed its last revision, and restarted with a lower revision
    than its peers.

mysql-log-trusted-after-a-failed-flush:
  systems: [mysql]
  seen_in: MySQL 8.4.2 and 9.6.0
  settings: {sync_binlog: "1", innodb_flush_log_at_trx_commit: "1", innodb_flush_method: "fsync|O_.*",
    binlog_error_action: ABORT_SERVER}
  events:
    - faults: [flush-error]
    - log: (errno:?|error number) 5\b|returned EIO|Input/output error|error occurred during (flush|sync) stage
    - log: ready for connections
    - faults: [power-cut]
  outage: true
  loses: later writes
  corrupts: true
  cause: After a failed flush, MySQL restarted and read its logs from the page cache, so a power cut left a gap on the disk
    and removed later transactions.
  fix: After a disk error, power-cycle the machine before MySQL starts again, instead of restarting only the process.
    `acked run 13i-mysql-rebooted-after-a-failed-flush` tests this.

13j-mysql-replica-ahead-after-a-failed-flush:
  systems: [mysql]
  seen_in: MySQL 9.6.0
  settings: {sync_binlog: "1", innodb_flush_log_at_trx_commit: "1", sync_relay_log: "1",
    binlog_error_action: ABORT_SERVER}
  events:
    - faults: [flush-error]
    - log: error occurred during sync stage
    - faults: [power-cut]
    - {log: "Replica has more GTIDs than the source has|Error_code: MY-001032", node: second}
  outage: true
  cause: After a failed flush of its binary log and a power cut, the primary lacked transactions that a replica had
    received, and that replica stopped replicating.
  fix: No setting is known to prevent this. After a disk error on the primary, check that each replica replicates.

27a-postgresql-standby-confirms-after-a-failed-flush:
  systems: [postgresql, patroni]
  seen_in: PostgreSQL 15.18 and 18.6
  settings: {fsync: "on", synchronous_commit: on|remote_apply}
  events:
    - log: 'PANIC: +could not f(data)?sync file "[0-9A-F]{24}": Input/output error'
    - log: WAL receiver process .* was terminated by signal 6
    - log: database system was interrupted while in recovery
    - faults: [power-cut]
  loses: waiting writes
  cause: After a failed flush, a standby restarted, read its WAL from the page cache, and confirmed a waiting commit that
    was not on its disk.
  fix: Set restart_after_crash = off, and after a disk error, power-cycle the machine before PostgreSQL starts again.
    Do not let a supervisor such as systemd or Patroni restart it first.
    `acked run 27b-postgresql-rebooted-after-a-failed-flush` tests this.

postgresql-segment-trusted-after-a-failed-flush:
  systems: [postgresql, patroni]
  seen_in: PostgreSQL 15.18 and 18.6
  settings: {fsync: "on", synchronous_commit: on|remote_apply}
  events:
    - log: 'PANIC: +could not f(data)?sync file "[0-9A-F]{24}": Input/output error'
    - log: WAL receiver process .* was terminated by signal 6
    - log: started streaming WAL from primary
    - faults: [power-cut]
  # Streaming resumed in another segment. Acked's segments have 1 MB, so the file ...0C begins at 0/C00000.
  lines: 'file "\w{16}0*([1-9A-F]\w*)".* from primary at \w+/(?!0*\1[0]{5} )'
  loses: later writes
  cause: After the last flush of a WAL segment had failed, a standby read that segment from the page cache and never wrote
    it again, so a power cut left a gap on the disk and removed all later commits.
  fix: Set restart_after_crash = off, and after a disk error, power-cycle the machine before PostgreSQL starts again.
    Do not let a supervisor such as systemd or Patroni restart it first.
    `acked run 27b-postgresql-rebooted-after-a-failed-flush` tests this.

zookeeper-continues-after-a-failed-flush:
  systems: [zookeeper]
  seen_in: ZooKeeper 3.8.0 and 3.9.6
  settings: {forceSync: "yes"}
  events:
    - faults: [flush-error]
    - log: "Severe unrecoverable error, from thread : SyncThread"
    - faults: [power-cut]
  loses: earlier writes
  corrupts: true
  cause: ZooKeeper kept running after a failed flush of its log, and writes from before the next power cut were then lost.
  fix: No tested fix is known. See https://github.com/apache/zookeeper/pull/2268 for a related problem.

zookeeper-appends-behind-a-partial-record:
  systems: [zookeeper]
  seen_in: ZooKeeper 3.8.0 and 3.9.6
  settings: {forceSync: "yes"}
  events:
    - faults: [disk-full]
    - log: "Severe unrecoverable error, from thread : SyncThread"
    - {log: "QuorumPeer.*Last transaction was partial", quoted: true}
    - faults: [kill, power-cut]
  loses: later writes
  corrupts: true
  cause: A full disk left a partial record in the log. ZooKeeper kept running, and acknowledged transactions that it could
    not read again after its next start (ZOOKEEPER-4882).
  fix: If a server logs "Severe unrecoverable error", restart its process at once.

sqlite-log-trusted-after-a-failed-flush:
  systems: [sqlite]
  seen_in: SQLite 3.40.1
  settings: {journal: wal, synchronous: full|extra}
  events:
    - faults: [flush-error]
    - log: disk I/O error
    - faults: [power-cut]
  loses: later writes
  corrupts: true
  cause: After a failed flush, the process exited without closing the database, and the next one read the WAL from the page
    cache, so a power cut left a gap on the disk and removed all later commits.
  fix: Use a rollback journal with synchronous = EXTRA instead of WAL mode.

redis-log-trusted-after-a-failed-flush:
  systems: [redis, valkey]
  seen_in: Redis 7.0.15
  settings: {appendfsync: always}
  events:
    - faults: [flush-error]
    - log: Can't persist AOF for fsync error
    - faults: [power-cut]
    - log: Bad file format reading the append only file
  outage: true
  cause: A failed flush and a later power cut left a gap in the append-only file, so Redis refused to start.
  fix: No setting is known to prevent this. Promote the most advanced replica and rebuild the node, as Acked does.

redis-zeros-after-a-power-cut:
  systems: [redis, valkey]
  seen_in: Redis 7.0.15 and Valkey 9.1.0
  settings: {appendfsync: always}
  events:
    - faults: [power-cut]
    - log: Bad file format reading the append only file \S+\.incr\.aof
  outage: true
  corrupts: true
  cause: A power cut between an append and its flush can leave zeros at the end of the append-only file, and the server
    then refuses to start.
  fix: No tested fix is known. After a power cut, check that each server has started.

13b-mariadb-relay-log-purged:
  systems: [mariadb]
  seen_in: MariaDB 10.11.19
  settings: {sync_binlog: "1", innodb_flush_log_at_trx_commit: "1", sync_relay_log: "1", rpl_semi_sync_master_enabled: "ON",
    rpl_semi_sync_slave_enabled: "ON", rpl_semi_sync_master_wait_no_slave: "ON"}
  events:
    - faults: [kill, power-cut, stop]
    - log: "Slave SQL thread initialized.* position: 4; GTID position"
    - faults: [promote]
  unless_log: Timeout waiting for reply of binlog
  loses: earlier writes
  cause: A replica that uses GTIDs deleted its relay log at a restart, and was promoted without the commits that it had
    confirmed but not yet applied.
  fix: No server option prevents this. A replica that uses file positions instead of GTIDs keeps its relay log.
    `acked run 12b-mariadb-relay-log-flushed` tests this. After a crash, such a replica may try to apply a transaction again,
    which stops its replication.

13f-mariadb-binlog-flush-fails:
  systems: [mariadb]
  seen_in: MariaDB 10.11.19
  settings: {sync_binlog: "1", innodb_flush_log_at_trx_commit: "1"}
  events:
    - faults: [flush-error]
    - log: "Error writing file .*errno: 5\\b"
    - faults: [power-cut]
    - {log: fatal error 1236, node: any}
  outage: true
  cause: The primary continued after a failed flush of its binary log, so a power cut left that log shorter than those of
    its replicas, which stopped replicating.
  fix: No fix is known. The replicas report error 1236, for which you can monitor their logs.

13h-mariadb-reconnect-deadlock:
  systems: [mariadb]
  seen_in: MariaDB 10.11.19
  settings: {rpl_semi_sync_master_enabled: "ON"}
  events:
    - log: Start semi-sync binlog_dump to slave
    - {faults: [kill, power-cut, stop, partition, pause], node: any}
    - {log: "Slave I/O thread: connected to master|replication resumed", node: second}
    - {log: "error (re)?connecting to master .*waiting for initial communication packet", node: second, quoted: true}
  unless_between: Start binlog_dump  # the primary accepted the replica, but never began to send its log
  outage: true
  cause: A replica reconnected while the primary still had its former connection. The primary deadlocked while it ended
    that one, so replication, commits and new connections stopped.
  fix: No fix is known. Monitor whether the primary accepts new connections.

mariadb-relay-log-missing:
  systems: [mariadb]
  seen_in: MariaDB 10.11.19
  settings: {sync_relay_log: "1"}
  events:
    - faults: [power-cut]
    - log: Failed to open the relay log
    - log: Failed to initialize the master info structure
  outage: true
  cause: After a power cut, a replica's saved position named a relay log that it could not find, so it did not replicate again.
  fix: If the replicas use GTIDs, set relay_log_recovery = ON. They discard their relay logs at each start anyway.

mysql-relay-log-missing:
  systems: [mysql]
  seen_in: MySQL 8.4.2
  settings: {sync_relay_log: "1"}
  events:
    - faults: [power-cut]
    - log: Failed to open the relay log
    - log: Could not find target log file mentioned in (applier metadata|relay log info)
  outage: true
  cause: After a power cut, a replica's saved position named a relay log that its index did not list, so it did not
    replicate again.
  fix: No safe setting is known, because relay_log_recovery = ON discards the commits that a replica has confirmed but not
    yet applied. After a power cut, check that each replica replicates.

mysql-shutdown-acknowledges-waiting-commits:
  systems: [mysql]
  seen_in: MySQL 8.4.2 and 9.6.0
  settings: {sync_binlog: "1", innodb_flush_log_at_trx_commit: "1", sync_relay_log: "1"}
  events:
    - faults: [stop]
    - log: "SEMISYNC: Forced shutdown"
  loses: waiting writes
  cause: While it shut down without a connected replica, the primary switched semi-sync off, and acknowledged the commits
    that were waiting for a replica.
  fix: No setting is known to prevent this. Disconnect the clients before you shut down the primary.

mariadb-partial-binlog-event:
  systems: [mariadb]
  seen_in: MariaDB 10.11.19
  events:
    - faults: [disk-full, power-cut]
    - log: bogus data in log event|binlog truncated in the middle of event|read_log_event.*Event (invalid|truncated)
      node: any
  # A replica that is ahead of the log shows that flushed events are missing as well.
  unless_log: which is not in the master's binlog|from (impossible )?position > file size
  outage: true
  cause: A full disk or a power cut during a write left a partial event in the primary's binary log, at which the replicas stop, so
    semi-sync commits block.
  fix: No fix is known. Keep the disk of the binary log from filling up.

zookeeper-falls-back-to-an-old-snapshot:
  systems: [zookeeper]
  seen_in: ZooKeeper 3.8.0 and 3.9.6
  settings: {forceSync: "yes"}
  events:
    - faults: [bit-rot, disk-full, flush-error, power-cut]
    - log: problem reading snap file
    - log: Digests are not matching
  loses: earlier writes
  corrupts: true
  cause: A server could not read its last snapshot, loaded an older one, and replayed a log that lacks the transactions
    in between. It noticed the wrong digest, but served and replicated its data anyway.
  fix: No setting is known to prevent this. If a server logs "problem reading snap file", stop it and empty its data
    directory, so that it copies the data from the leader.

zookeeper-loses-the-snapshot-of-its-leader:
  systems: [zookeeper]
  seen_in: ZooKeeper 3.8.0
  settings: {forceSync: "yes"}
  events:
    - log: Getting a snapshot from leader
    - faults: [power-cut]
    - {log: '\[main\b.*Digests are not matching', quoted: true}
  unless_between: CommitProcessor.*Digests are not matching  # its data was wrong before the power cut
  loses: earlier writes
  corrupts: true
  cause: After a power cut, a server loaded a snapshot from before its last synchronization, and replayed a log that
    differs from the leader's. It noticed the wrong digest, but served its data anyway.
  fix: No setting is known to prevent this. If a server logs "Digests are not matching", stop it and empty its data
    directory, so that it copies the data from the leader.

22a-zookeeper-restart-during-sync:
  systems: [zookeeper]
  seen_in: ZooKeeper 3.8.0
  fixed_in: [3.9.2]
  settings: {forceSync: "yes"}
  events:
    - faults: [kill, stop, power-cut, partition, pause]
    - log: Getting a diff from the leader
    - log: Learner received NEWLEADER message
    - {log: New election.* proposed zxid, quoted: true}
    - log: LEADING - LEADER ELECTION TOOK
  # The follower stood for election without the last transaction of the difference.
  lines: 'from the leader (0x\w+) .* proposed zxid=(?!\1\b)'
  unless_between: following - broadcast
  loses: earlier writes
  corrupts: true
  cause: A follower stored the new epoch before the transactions that it lacked. Its synchronization was interrupted, and it
    won the next election without them (ZOOKEEPER-4643 and 4785).

zookeeper-snapshot-ahead-of-its-epoch:
  systems: [zookeeper]
  seen_in: ZooKeeper 3.8.0
  events:
    - log: Getting a snapshot from leader
    - faults: [kill, power-cut]
    - {log: 'The current epoch, \w+, is older than the last zxid', quoted: true}
  outage: true
  cause: A follower crashed after it had saved the leader's snapshot and before its new epoch was on the disk, so it refuses
    to start (ZOOKEEPER-2354).
  fix: No setting is known to prevent this. Empty the server's data directory, so that it copies the data from the leader.

zookeeper-empty-log:
  systems: [zookeeper]
  seen_in: ZooKeeper 3.8.0
  fixed_in: [3.9.3]
  events:
    - faults: [kill, power-cut, disk-full]
    - log: Unable to load database on disk
    - log: at \S+FileHeader\.deserialize
  outage: true
  cause: A crash or a full disk left a new log file without its header, so the server refuses to start (ZOOKEEPER-2332).

22d-zookeeper-first-snapshot-unflushed:
  systems: [zookeeper]
  seen_in: ZooKeeper 3.8.0
  events:
    - faults: [power-cut]
    - log: No snapshot found, but there are log entries
  outage: true
  cause: ZooKeeper does not flush its first snapshot, so it cannot start after a power cut that soon follows its first start.
  fix: Run `sync` on each machine after the first start, as Acked does in its other scenarios.

08h-postgresql-patroni-healed-partition:
  systems: [patroni]
  seen_in: Patroni 3.0.2
  fixed_in: [3.0.3]
  events:
    - faults: [partition, pause, clog, flaky, slow]
    - {log: promoted self to leader by acquiring session lock, node: second}
    - {log: 'Lock owner: (\S+); I am (?!\1$)', node: second, quoted: true}
    - log: 'Lock owner: (\S+); I am \1$'
  # The successor sees the former leader as the owner of the lock, although that one never acquired it again.
  lines: 'Lock owner: (\S+); .*Lock owner: \1;'
  unless_between: acquir(ing|ed) session lock
  outage: true  # the standbys are then on a later timeline than the primary
  loses: later writes
  cause: After a partition or a pause (08g), a former leader overwrote its successor's leader key in etcd, and became the
    primary again without the successor's commits.

patroni-empty-segment:
  systems: [patroni]
  seen_in: Patroni 3.0.2 with PostgreSQL 15.18
  settings: {fsync: "on"}
  events:
    - faults: [power-cut]
    - log: but previous recovered WAL file came from timeline
  outage: true
  cause: A power cut left a standby's first WAL segment of a new timeline empty, so the standby cannot start.
  fix: No setting is known to prevent this. Rebuild the standby from the primary.

17a-nats-power-cut:
  systems: [nats]
  seen_in: NATS 2.9.10, 2.12.1 and 2.15.1
  settings: {jetstream.sync_interval: "(?!always$).*"}
  events:
    - faults: [power-cut]
    - log: Restored (?P<offset>[\d,]+) messages for stream|Stream metafile .* checksums do not match "" vs
  unless_between: Server is ready  # only the first start after the power cut counts
  acknowledges_unflushed: true
  outage: true
  # A server that has forgotten a part of its Raft log can also discard or skip later messages.
  loses: any writes
  corrupts: true
  cause: JetStream acknowledges a message before it flushes it, by default two minutes later. A power cut loses such
    messages, and can leave the replicas different.
  fix: 'Set `sync_interval: always`, which requires NATS 2.10 or later. `acked run 18a-nats-always-power-cut` tests this.'

galera-state-transfer-unflushed:
  systems: [galera]
  seen_in: MariaDB 10.11.19 with Galera
  events:
    - log: wsrep_sst_rsync --role 'joiner'
    - faults: [power-cut]
    - log: Can't open and lock privilege tables
  outage: true
  crashed_by: SIGABRT
  corrupts: true
  cause: Galera does not flush the files of an rsync state transfer, so the joiner cannot start after a power cut.
  fix: Run `sync` on the joiner after the transfer, as Acked does after the setup of its other scenarios.

galera-own-address-from-a-peer:
  systems: [galera]
  seen_in: MariaDB 10.11.19 with Galera 4.23
  events:
    - faults: [kill, power-cut, disk-loss]
    - log: Trying to add self addr \S+ to addr list
  last_line: 'wsrep::connect\(.* failed: 7'
  cause: A node restarted while a peer still announced its address under its former identity. If gmcast.listen_addr is that
    address, as in Acked's setup, Galera then exits.
  fix: Let a supervisor such as systemd restart the server.

garage-metadata-unflushed:
  systems: [garage]
  seen_in: Garage 2.2.0
  events:
    - faults: [power-cut]
    - log: Corrupt node_key file|Unable to decode persisted data file
  outage: true
  cause: Garage does not flush its node key or its cluster layout, so a power cut can leave such a file empty.
  fix: No tested fix is known. The issue needs a power cut soon after a node was added or replaced.
