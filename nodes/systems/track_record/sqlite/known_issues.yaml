24a-sqlite-rollback-journal-full:
  setting: "`journal_mode=DELETE`, `synchronous=FULL`"
  fault: the power is cut between two commits
  documented: A commit removes its journal, and FULL does not flush that removal. The journal reappears, and undoes the
    last commit.
  source: https://www.sqlite.org/pragma.html#pragma_synchronous
  verdict: failed
  loses: true

24b-sqlite-rollback-journal-extra:
  setting: "`journal_mode=DELETE`, `synchronous=EXTRA`"
  fault: the power is cut between two commits
  documented: EXTRA also flushes the directory after it has removed the journal.
  source: https://www.sqlite.org/pragma.html#pragma_synchronous
  verdict: passed
  loses: false
