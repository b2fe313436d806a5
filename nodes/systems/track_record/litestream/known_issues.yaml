23a-litestream-stops-in-silence:
  setting: a checkpoint while clients write
  fault: the disk is destroyed 8 s after the last write; the database is restored
  documented: When SQLite reuses its WAL after a checkpoint, 0.5.6 sees no change and stops replicating without
    an error.
  source: https://github.com/benbjohnson/litestream/issues/1083
  verdict: failed
  loses: true
  tries: 3

23b-litestream-release-before:
  setting: a checkpoint while clients write
  fault: the disk is destroyed 8 s after the last write; the database is restored
  documented: 0.5.5 does not have the defect.
  source: https://github.com/benbjohnson/litestream/issues/1083
  verdict: passed
  loses: false
