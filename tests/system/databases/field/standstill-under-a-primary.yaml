name: standstill-under-a-primary
system: mariadb
mode: semi_sync
settings: {parameters: {init-rpl-role: SLAVE}}
ready_s: 150
recovery_s: 30
workload: {name: append, clients: 4, rate: 40}
time_limit_s: 12
faults:
  - {partition: {shape: one-way, direction: deaf}, target: n1, at_s: 2, for_s: 1.5}
  - {kill: {}, target: n1, at_s: 3, for_s: 1}
