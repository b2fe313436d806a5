14a-redis-failover:
  setting: appendfsync always
  fault: the primary is isolated and crashes; an operator promotes the most advanced replica
  documented: Replication is asynchronous, so a failover can lose acknowledged writes.
  source: https://redis.io/docs/latest/operate/oss_and_stack/management/replication/
  verdict: failed
  loses: true
  ci: true

14b-redis-sentinel-partition:
  setting: Sentinel
  fault: the primary is isolated from the other nodes, but not from its clients
  documented: Clients keep writing to the old primary, which discards these writes when it rejoins as a replica.
  source: https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
  verdict: failed
  loses: true

14c-redis-min-replicas:
  setting: Sentinel, min-replicas-to-write 1, min-replicas-max-lag 2
  fault: the primary is isolated from the other nodes, but not from its clients
  documented: These parameters limit the time in which writes are lost, but do not prevent the loss.
  source: https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
  verdict: failed
  loses: true

14f-redis-sentinel-soak:
  setting: Sentinel, appendfsync always
  fault: recurring kills, partitions, pauses and power cuts of the primary, and kills of a Sentinel
  documented: A failover may lose writes, but all nodes follow one primary in the end.
  source: https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
  verdict: passed
  soak: true

14g-redis-sentinel-switchover:
  setting: Sentinel, appendfsync always
  fault: nothing fails; an operator runs SENTINEL FAILOVER
  documented: Sentinel acts as if the primary were unreachable, so that primary keeps accepting writes.
  source: https://github.com/redis/redis/issues/13118
  verdict: failed
  loses: true

14h-redis-switchover:
  setting: appendfsync always
  fault: nothing fails; an operator runs FAILOVER
  documented: The primary pauses writes, and steps down once the replica has them all.
  source: https://redis.io/docs/latest/commands/failover/
  verdict: passed
  loses: false

15a-redis-wait-ignored:
  setting: WAIT 1; the client ignores the count
  fault: the primary is isolated and crashes; an operator promotes the most advanced replica
  documented: WAIT also returns after its timeout, and only the count shows that no replica has the write.
  source: https://redis.io/docs/latest/commands/wait/
  verdict: failed
  loses: true

15b-redis-wait-honoured:
  setting: WAIT 1; a count that is too low is an unknown outcome
  fault: the primary is isolated and crashes; an operator promotes the most advanced replica
  documented: The count from WAIT says how many replicas have received the write.
  source: https://redis.io/docs/latest/commands/wait/
  verdict: passed
  loses: false

15c-redis-wait-soak:
  setting: WAIT 1; Acked fences the primary and promotes the most advanced replica
  fault: recurring kills, partitions, pauses, power cuts and disk losses of the primary
  documented: The count from WAIT says how many replicas have received the write.
  source: https://redis.io/docs/latest/commands/wait/
  verdict: passed
  loses: false
  soak: true

16a-redis-empty-restart:
  setting: no persistence
  fault: the primary is killed and restarts at once
  documented: The primary restarts empty, and its replicas copy the empty data set.
  source: https://redis.io/docs/latest/operate/oss_and_stack/management/replication/
  verdict: failed
  loses: true

16b-redis-empty-restart-under-sentinel:
  setting: no persistence, Sentinel
  fault: the primary is killed and restarts at once
  documented: The primary can restart empty before Sentinel notices that it was down.
  source: https://redis.io/docs/latest/operate/oss_and_stack/management/replication/
  verdict: failed
  loses: true

16c-redis-restart-with-aof:
  setting: appendfsync always
  fault: the primary is killed and restarts at once
  documented: With persistence the primary restarts with its data.
  source: https://redis.io/docs/latest/operate/oss_and_stack/management/replication/
  verdict: passed
  loses: false
