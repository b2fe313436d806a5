name: power-cut-in-a-handshake
system: postgresql
mode: semi_sync
time_limit_s: 8
recovery_s: 25
faults:
  - {kill: {}, target: n3, at_s: 1, for_s: 1}
  - {pause: {}, target: n1, at_s: 1.5, for_s: 4.5}
  - {power-cut: {}, target: n1, at_s: 5.5, for_s: 1}
