# The primary falls back to async and acknowledges alone for seconds. No crash follows.
name: acknowledged-alone
system: mariadb
mode: semi_sync
settings: {parameters: {rpl_semi_sync_master_timeout: 1000}}
time_limit_s: 8
faults:
  - {partition: {shape: primary-isolated}, at_s: 1, for_s: 6}
