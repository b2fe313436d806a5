name: stale-node-returns
mode: quorum
steps:
  - {kill: {}, target: replica, as: stale}
  - wait: {acknowledged: 20}
  - {kill: {}, target: primary, as: old}
  - heal: stale
  - wait: {successor: old}
  - heal: old
  - wait: {caught-up: all}
