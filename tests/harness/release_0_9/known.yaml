known:
  - finding: durability/forbidden-loss
    test_cases: "accepted.*"
    loses: true
    issue: https://example.org/issues/7
    reason: Asynchronous replication can lose the latest writes.
