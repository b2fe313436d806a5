22a-zookeeper-restart-during-sync:
  setting: forceSync on
  fault: a lagging follower is killed while it synchronizes, and the leader is killed later
  shows: 22a-zookeeper-restart-during-sync
  source: https://github.com/apache/zookeeper/pull/2028
  verdict: failed
  loses: true
  tries: 3

22b-zookeeper-acknowledged-before-the-disk:
  setting: forceSync on
  fault: a follower loses power just after it has synchronized, and the leader is killed later
  documented: A follower acknowledges a new leader before its log is on disk, so a committed transaction that
    clients have read can vanish (ZOOKEEPER-4646).
  source: https://github.com/apache/zookeeper/pull/1993
  verdict: failed
  checker: dirty-read
  tries: 5

22c-zookeeper-soak:
  setting: forceSync on
  fault: recurring kills, partitions, pauses and power cuts of the leader, one at a time
  documented: An update that succeeded survives the failure of a server.
  source: https://zookeeper.apache.org/doc/r3.8.0/zookeeperProgrammers.html
  verdict: passed
  loses: false
  soak: true

22d-zookeeper-first-snapshot-unflushed:
  setting: forceSync on
  fault: all nodes lose power just after their first start
  documented: An update that succeeded survives the failure of a server.
  shows: 22d-zookeeper-first-snapshot-unflushed
  source: https://zookeeper.apache.org/doc/r3.8.0/zookeeperProgrammers.html
  verdict: failed
  checker: servers
  new: true
