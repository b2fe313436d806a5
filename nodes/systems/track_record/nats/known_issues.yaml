17a-nats-power-cut:
  setting: R3, default sync_interval
  fault: all servers lose power
  shows: 17a-nats-power-cut
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: failed
  loses: true

17b-nats-one-power-cut-and-a-split:
  setting: R3, default sync_interval
  fault: one follower lags, the other follower loses power, and the leader is isolated
  shows: 17a-nats-power-cut
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: failed
  loses: true
  tries: 3

17c-nats-flipped-bit:
  setting: R3, sync_interval always
  fault: one bit flips in a message block of one follower, which later becomes the leader
  documented: A single damaged bit on a minority of the servers can lose many acknowledged messages.
  source: https://github.com/nats-io/nats-server/issues/7549
  verdict: failed
  loses: true
  tries: 6

17d-nats-damaged-snapshot:
  setting: R3, sync_interval always
  fault: one bit flips in the metadata snapshot of one server, which is later the metadata leader while another
    server catches up
  documented: The damaged server deletes the stream as an orphan, and the cluster can no longer serve it, although
    an undamaged server keeps its files.
  source: https://github.com/nats-io/nats-server/issues/7556
  verdict: failed
  loses: true
  tries: 3

17e-nats-membership-change:
  setting: R5, sync_interval always
  fault: during a partition an operator asks the minority to remove the three other servers; the minority restarts
  documented: Membership changes with partitions and kills can lose acknowledged messages. A minority can remove
    servers (pull request 7561).
  source: https://github.com/nats-io/nats-server/issues/7545
  verdict: failed
  loses: true
  tries: 5

17f-nats-newest-power-cut:
  setting: R3, default sync_interval
  fault: all servers lose power
  shows: 17a-nats-power-cut
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: failed
  loses: true

17g-nats-newest-one-power-cut-and-a-split:
  setting: R3, default sync_interval
  fault: one follower lags, the other follower loses power, and the leader is isolated
  shows: 17a-nats-power-cut
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: failed
  loses: true
  tries: 3
  new: true

17h-nats-newest-flipped-bit:
  setting: R3, sync_interval always
  fault: one bit flips in a message block of one follower, which later becomes the leader
  documented: Published for 2.12.1. We know of no report for 2.15.1, which also serves the stream without the
    messages.
  source: https://github.com/nats-io/nats-server/issues/7549
  verdict: failed
  loses: true
  tries: 3
  new: true

17i-nats-newest-damaged-snapshot:
  setting: R3, sync_interval always
  fault: one bit flips in the metadata snapshot of one server; an operator later empties its disk
  documented: The server now refuses to start with a damaged snapshot, so it deletes nothing.
  source: https://github.com/nats-io/nats-server/pull/7566
  verdict: passed
  loses: false
  tries: 2

17j-nats-newest-membership-change:
  setting: R5, sync_interval always
  fault: during a partition an operator asks the minority to remove the three other servers; the minority restarts
  documented: Published for 2.12.1. A minority of 2.15.1 confirms none of the removals.
  source: https://github.com/nats-io/nats-server/issues/7545
  verdict: passed
  loses: false
  tries: 3

17k-nats-r1-power-cut:
  setting: R1, default sync_interval
  fault: the server loses power
  shows: 17a-nats-power-cut
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: failed
  loses: true

18a-nats-always-power-cut:
  setting: R3, sync_interval always
  fault: all servers lose power
  documented: With this setting a server flushes each message before it acknowledges. That does not help against
    17c, 17d and 17e.
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: passed
  loses: false

18b-nats-always-one-power-cut-and-a-split:
  setting: R3, sync_interval always
  fault: one follower lags, the other follower loses power, and the leader is isolated
  documented: With this setting a server flushes each message before it acknowledges.
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: passed
  loses: false
  tries: 2

18c-nats-always-r1-power-cut:
  setting: R1, sync_interval always
  fault: the server loses power
  documented: With this setting a server flushes each message before it acknowledges.
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: passed
  loses: false

18d-nats-always-soak:
  setting: R3, sync_interval always
  fault: recurring partitions, pauses and kills of the leader, and power cuts of all servers
  documented: With this setting a server flushes each message before it acknowledges.
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: passed
  loses: false
  soak: true

18e-nats-newest-always-soak:
  setting: R3, sync_interval always
  fault: recurring partitions, pauses and kills of the leader, and power cuts of all servers
  documented: With this setting a server flushes each message before it acknowledges.
  source: https://jepsen.io/analyses/nats-2.12.1
  verdict: passed
  loses: false
  soak: true

18f-nats-batched-read-deadlock:
  setting: R3, sync_interval always, batched direct gets
  fault: none
  documented: A batched direct get deadlocks with a concurrent write, and the replica stops permanently.
  source: https://github.com/nats-io/nats-server/pull/7458
  verdict: failed
  checker: liveness
  tries: 5

18g-nats-newest-batched-reads:
  setting: R3, sync_interval always, batched direct gets
  fault: none
  documented: The deadlock of known issue 18f is fixed.
  source: https://github.com/nats-io/nats-server/pull/7458
  verdict: passed
  loses: false

18h-nats-newest-replica-never-catches-up:
  setting: R3, sync_interval always
  fault: the leader is isolated while it has clients, its successor restarts, and the partition heals
  documented: A server that rejoins catches up with the stream. But the former leader rejects every attempt, because it
    expects a snapshot first.
  source: https://docs.nats.io/running-a-nats-service/configuration/clustering/jetstream_clustering
  verdict: failed
  checker: liveness
  tries: 5
  new: true
  open: It was reproduced in 2 of 18 runs.
