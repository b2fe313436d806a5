30a-galera-log-unflushed:
  setting: innodb_flush_log_at_trx_commit=0
  fault: all servers are killed at once
  documented: Committed transactions are lost when the nodes crash in quick succession.
  source: https://jepsen.io/blog/2026-03-16-mariadb-galera-cluster-12.1.2
  verdict: failed
  loses: true
  tries: 6  # nothing is lost if one node has just written its log

30b-galera-log-flushed:
  setting: innodb_flush_log_at_trx_commit=1
  fault: all servers are killed at once
  documented: The writer flushes its log at each commit.
  source: https://mariadb.com/kb/en/innodb-system-variables/#innodb_flush_log_at_trx_commit
  verdict: passed
  loses: false

31a-galera-peers-stopped:
  setting: innodb_flush_log_at_trx_commit=1
  fault: two of three nodes shut down, one after the other; the writer loses its disk
  documented: Nodes that leave gracefully no longer count for the quorum.
  source: https://galeracluster.com/library/documentation/weighted-quorum.html
  verdict: failed
  loses: true
  ci: true

31b-galera-peers-killed:
  setting: innodb_flush_log_at_trx_commit=1
  fault: two of three nodes fail, one after the other; the writer loses its disk
  documented: A node without a majority of the last members accepts no writes.
  source: https://galeracluster.com/library/documentation/weighted-quorum.html
  verdict: passed
  loses: false
