01-postgresql-async-failover:
  setting: asynchronous streaming replication
  fault: the primary is isolated and killed; the most advanced replica is promoted
  documented: A failover loses the commits that had not reached the standby.
  source: https://www.postgresql.org/docs/15/warm-standby.html#SYNCHRONOUS-REPLICATION
  verdict: failed
  loses: true
  ci: true

02a-postgresql-cancelled-wait:
  setting: synchronous_commit=on, ANY 1; the client ignores the warning
  fault: an operator cancels waiting commits, then a failover
  documented: A canceled wait for the standby ends with a warning; the commit succeeds, but may exist only on the
    primary.
  source: https://github.com/postgres/postgres/blob/REL_15_STABLE/src/backend/replication/syncrep.c
  verdict: failed
  loses: true
  ci: true

02b-postgresql-driver-timeout:
  setting: synchronous_commit=on, ANY 1; the client ignores the warning
  fault: the driver's timeout cancels waiting commits, then a failover
  documented: A canceled wait for the standby ends with a warning; the commit succeeds, but may exist only on the
    primary.
  source: https://github.com/postgres/postgres/blob/REL_15_STABLE/src/backend/replication/syncrep.c
  verdict: failed
  loses: true

02c-postgresql-cancelled-wait-honoured:
  setting: synchronous_commit=on, ANY 1; the client honors the warning
  fault: an operator cancels waiting commits, then a failover
  documented: A canceled wait for the standby ends with a warning; the commit succeeds, but may exist only on the
    primary.
  source: https://github.com/postgres/postgres/blob/REL_15_STABLE/src/backend/replication/syncrep.c
  verdict: passed
  loses: true

02d-postgresql-driver-timeout-honoured:
  setting: synchronous_commit=on, ANY 1; the client honors the warning
  fault: the driver's timeout cancels waiting commits, then a failover
  documented: A canceled wait for the standby ends with a warning; the commit succeeds, but may exist only on the
    primary.
  source: https://github.com/postgres/postgres/blob/REL_15_STABLE/src/backend/replication/syncrep.c
  verdict: passed
  loses: true

02e-postgresql-standby-names-emptied:
  setting: synchronous_commit=on, ANY 1
  fault: an operator empties synchronous_standby_names, then a failover
  documented: Without synchronous standbys in the list, waiting commits and later ones succeed with one copy.
  source: https://www.postgresql.org/docs/15/warm-standby.html#SYNCHRONOUS-REPLICATION-HA
  verdict: failed
  loses: true

03-postgresql-restart-exposes-commits:
  setting: synchronous_commit=on, ANY 1
  fault: the primary restarts while commits wait, then a failover
  documented: After a restart, commits that were waiting count as committed, although no standby may have them.
  source: https://www.postgresql.org/docs/15/warm-standby.html#SYNCHRONOUS-REPLICATION-HA
  verdict: failed
  loses: false
  checker: dirty-read

04a-postgresql-wrong-standby:
  setting: synchronous_commit=on, ANY 1 of 2
  fault: one standby lags; the primary crashes; the least advanced standby is promoted
  documented: A commit waits for any one standby, so only the most advanced standby is sure to have every commit.
  source: https://www.postgresql.org/docs/15/warm-standby.html#SYNCHRONOUS-REPLICATION-MULTIPLE-STANDBYS
  verdict: failed
  loses: true

04b-postgresql-right-standby:
  setting: synchronous_commit=on, ANY 1 of 2
  fault: one standby lags; the primary crashes; the most advanced standby is promoted
  documented: A commit waits for any one standby, so only the most advanced standby is sure to have every commit.
  source: https://www.postgresql.org/docs/15/warm-standby.html#SYNCHRONOUS-REPLICATION-MULTIPLE-STANDBYS
  verdict: passed
  loses: false

05a-postgresql-remote-write:
  setting: synchronous_commit=remote_write
  fault: the standby loses power just before a flush, then the primary; the standby is promoted
  documented: A commit survives a crash of the standby's server, but not of its operating system.
  source: https://www.postgresql.org/docs/15/runtime-config-wal.html#GUC-SYNCHRONOUS-COMMIT
  verdict: failed
  loses: true
  tries: 10

05b-postgresql-remote-flush:
  setting: synchronous_commit=on
  fault: the standby loses power just before a flush, then the primary; the standby is promoted
  documented: A commit waits until the standby has flushed it.
  source: https://www.postgresql.org/docs/15/runtime-config-wal.html#GUC-SYNCHRONOUS-COMMIT
  verdict: passed
  loses: false

06a-postgresql-fsync-off:
  setting: fsync=off
  fault: a power cut
  documented: Without fsync, a power cut can lose commits and corrupt the database.
  source: https://www.postgresql.org/docs/15/runtime-config-wal.html#GUC-FSYNC
  verdict: failed
  loses: true
  tries: 3

06b-postgresql-fsync-on:
  setting: fsync=on
  fault: a power cut
  documented: With fsync, the server recovers every commit after a power cut.
  source: https://www.postgresql.org/docs/15/runtime-config-wal.html#GUC-FSYNC
  verdict: passed
  loses: false

07a-postgresql-sync-failover:
  setting: synchronous_commit=on, ANY 1
  fault: the primary is isolated and killed; the most advanced replica is promoted
  documented: A commit returns only when it is on the disks of the primary and of a standby.
  source: https://www.postgresql.org/docs/15/warm-standby.html#SYNCHRONOUS-REPLICATION
  verdict: passed
  loses: false
  ci: true

07b-postgresql-soak:
  setting: synchronous_commit=on, ANY 1; automatic failover
  fault: kills, partitions, power cuts, pauses and disk losses, one after the other
  documented: A commit returns only when it is on the disks of the primary and of a standby.
  source: https://www.postgresql.org/docs/15/warm-standby.html#SYNCHRONOUS-REPLICATION
  verdict: passed
  loses: false
  soak: true

08a-postgresql-patroni-async:
  setting: Patroni, asynchronous
  fault: the primary is isolated, steps down and is killed; Patroni fails over
  documented: A failover in asynchronous mode can lose commits.
  source: https://patroni.readthedocs.io/en/latest/replication_modes.html
  verdict: failed
  loses: true

08b-postgresql-patroni-sync:
  setting: Patroni, synchronous_mode
  fault: the primary is isolated, steps down and is killed; Patroni fails over
  documented: In synchronous mode Patroni promotes only a standby that has every acknowledged commit.
  source: https://patroni.readthedocs.io/en/latest/replication_modes.html
  verdict: passed
  loses: false

08c-postgresql-patroni-not-strict:
  setting: Patroni, synchronous_mode without strict
  fault: no standby is left; the primary loses its disk; an operator fails over
  documented: When no standby is left, the primary accepts writes without replicating them.
  source: https://patroni.readthedocs.io/en/latest/replication_modes.html
  verdict: failed
  loses: true
  tries: 3

08d-postgresql-patroni-strict:
  setting: Patroni, synchronous_mode_strict
  fault: no standby is left; the primary loses its disk; an operator fails over
  documented: In strict mode writes block until a synchronous standby is back.
  source: https://patroni.readthedocs.io/en/latest/replication_modes.html
  verdict: passed
  loses: false

08e-postgresql-patroni-soak:
  setting: Patroni, synchronous_mode_strict, etcd's v2 API
  fault: partitions, kills, power cuts and pauses, one after the other
  documented: In synchronous mode Patroni promotes only a standby that has every acknowledged commit.
  source: https://patroni.readthedocs.io/en/latest/replication_modes.html
  verdict: passed
  loses: false
  soak: true

08f-postgresql-patroni-demoted-reads:
  setting: Patroni, synchronous_mode; clients also read from standbys
  fault: the primary is isolated, steps down and is killed; Patroni fails over
  documented: A restart exposes waiting commits, and Patroni demotes a primary by restarting it as a standby.
  source: https://www.postgresql.org/docs/15/warm-standby.html#SYNCHRONOUS-REPLICATION-HA
  verdict: failed
  loses: false
  checker: dirty-read
  tries: 3

08g-postgresql-patroni-paused-leader:
  setting: Patroni, synchronous_mode_strict, no watchdog
  fault: the primary is paused and isolated until after the failover
  shows: 08h-postgresql-patroni-healed-partition
  source: https://github.com/patroni/patroni/pull/2689
  verdict: failed
  loses: true
  tries: 3

08h-postgresql-patroni-healed-partition:
  setting: Patroni, synchronous_mode_strict
  fault: the primary is isolated until after the failover
  shows: 08h-postgresql-patroni-healed-partition
  source: https://github.com/patroni/patroni/pull/2689
  verdict: failed
  tries: 10
  checker: linearizable

08i-postgresql-patroni-stale-primary:
  setting: Patroni, asynchronous
  fault: the primary stops; its successor and the standby crash; the old primary returns first
  documented: By default an election ignores timelines, so a node of an older timeline can become the leader.
  source: https://patroni.readthedocs.io/en/latest/replication_modes.html#asynchronous-mode-durability
  verdict: failed
  loses: true

08j-postgresql-patroni-check-timeline:
  setting: Patroni, asynchronous, check_timeline
  fault: the primary stops; its successor and the standby crash; the old primary returns first
  documented: With check_timeline, only a node with the timeline of the last primary can become the leader.
  source: https://patroni.readthedocs.io/en/latest/replication_modes.html#asynchronous-mode-durability
  verdict: passed
  loses: false

08k-postgresql-patroni-stuck-handshake:
  setting: Patroni, synchronous_mode_strict
  fault: the primary loses power while the standbys are connecting to it, and returns
  documented: A standby reconnects after wal_receiver_timeout. But that timeout does not cover the handshake, so the
    standbys wait for TCP's keepalive, and all commits block.
  source: https://www.postgresql.org/docs/15/runtime-config-replication.html#GUC-WAL-RECEIVER-TIMEOUT
  verdict: failed
  checker: liveness
  tries: 3
  new: true

09-postgresql-hidden-commit:
  setting: synchronous_commit=remote_apply, both standbys
  fault: a standby is cloned while a commit waits
  documented: With remote_apply an acknowledged commit is visible on the synchronous standbys. The clone hides it
    until the next commit, or for about 15 seconds.
  source: https://www.postgresql.org/docs/15/runtime-config-wal.html#GUC-SYNCHRONOUS-COMMIT
  verdict: failed
  loses: false
  checker: staleness
  new: true

26a-postgresql-serializable-g2-item:
  setting: serializable, checked against the model serializable
  fault: none
  documented: 12.3 allows G2-item. It can miss a conflict with the transaction that inserted a row, once a third
    one has updated that row.
  source: https://jepsen.io/analyses/postgresql-12.3
  verdict: failed
  loses: false
  checker: transactions
  tries: 5

26b-postgresql-serializable-fixed:
  setting: serializable, checked against the model serializable
  fault: none
  documented: The releases of August 2020 and all later ones have the fix.
  source: https://jepsen.io/analyses/postgresql-12.3
  verdict: passed
  loses: false

27a-postgresql-standby-confirms-after-a-failed-flush:
  setting: synchronous_commit=on, one standby
  fault: a flush of the standby's WAL fails, the standby restarts by itself, and both nodes lose power before it is
    promoted
  documented: A commit waits until the synchronous standby has flushed it to durable storage.
  shows: 27a-postgresql-standby-confirms-after-a-failed-flush
  source: https://www.postgresql.org/docs/15/runtime-config-wal.html#GUC-SYNCHRONOUS-COMMIT
  verdict: failed
  loses: true
  checker: durability
  tries: 5
  new: true

27b-postgresql-rebooted-after-a-failed-flush:
  setting: synchronous_commit=on, one standby, restart_after_crash=off
  fault: as in 27a, but the standby's machine is power-cycled before the server restarts
  documented: A commit waits until the synchronous standby has flushed it to durable storage.
  source: https://www.postgresql.org/docs/15/runtime-config-wal.html#GUC-SYNCHRONOUS-COMMIT
  verdict: passed
  loses: false
