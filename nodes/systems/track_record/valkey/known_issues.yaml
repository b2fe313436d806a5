14d-valkey-failover:
  setting: appendfsync always
  fault: the primary is isolated and crashes; an operator promotes the most advanced replica
  documented: Replication is asynchronous, so a failover can lose acknowledged writes.
  source: https://valkey.io/topics/replication/
  verdict: failed
  loses: true

14e-valkey-sentinel-partition:
  setting: Sentinel
  fault: the primary is isolated from the other nodes, but not from its clients
  documented: Clients keep writing to the old primary, which discards these writes when it rejoins as a replica.
  source: https://valkey.io/topics/sentinel/
  verdict: failed
  loses: true

15d-valkey-wait-soak:
  setting: WAIT 1; Acked fences the primary and promotes the most advanced replica
  fault: recurring kills, partitions, pauses, power cuts and disk losses of the primary
  documented: The count from WAIT says how many replicas have received the write.
  source: https://valkey.io/commands/wait/
  verdict: passed
  loses: false
  soak: true
