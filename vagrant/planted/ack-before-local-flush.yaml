# The primary treats entries in its page cache as durable. Slow flushes expose the early acknowledgement.
name: ack-before-local-flush
mode: quorum
time_limit_s: 12
workload: {rate: 50}
settings: {bug: ack-before-local-flush}
faults:
  - {slow-disk: {delay_ms: 500}, target: primary, at_s: 2, for_s: 7}
