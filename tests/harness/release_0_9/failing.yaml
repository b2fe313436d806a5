name: failing
mode: async
guarantee: no acknowledged write is lost
backend: sim
time_limit_s: 1
workload: {clients: 2, rate: 20}
steps:
  - {wait: {acknowledged: 3}}
  - {partition: {shape: primary-isolated, brief: true}, target: primary, as: alone}
  - {wait: {acknowledged: 1, of: alone, since: alone}}
  - {power-cut: {}, target: $alone, as: destroyed}
  - {disk-loss: {}, target: $destroyed}
  - {heal: alone}
  - {wait: next-write}
