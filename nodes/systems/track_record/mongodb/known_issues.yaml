32a-mongodb-journal-unflushed:
  setting: w majority, j and writeConcernMajorityJournalDefault false
  fault: flushes are slow, and all nodes lose power
  documented: Majority writes can roll back if a majority of the nodes crash and restart.
  source: https://www.mongodb.com/docs/manual/reference/write-concern/
  verdict: failed
  loses: true
  tries: 5

32b-mongodb-journal-flushed:
  setting: w majority, j true
  fault: flushes are slow, and all nodes lose power
  documented: A write is acknowledged once a majority has written it to the on-disk journal.
  source: https://www.mongodb.com/docs/manual/reference/write-concern/
  verdict: passed
  loses: false
