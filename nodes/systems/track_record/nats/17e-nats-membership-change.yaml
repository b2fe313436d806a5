name: 17e-nats-membership-change
system: nats
mode: quorum
nodes: 5
settings: {version: "2.12.1", sync_interval: always}
guarantee: no acknowledged write is lost
workload: {name: append, clients: 6, rate: 20}
time_limit_s: 45
faults:
  - {promote: {}, target: n1, at_s: 0}
  - {operate: {method: lead_metadata}, target: n1, at_s: 0}
  - {partition: {shape: halves}, target: n1+n2, at_s: 5, for_s: 22}
  - {operate: {method: remove_server, args: {server: n3}}, target: n1, at_s: 6}
  - {operate: {method: remove_server, args: {server: n4}}, target: n1, at_s: 7}
  - {operate: {method: remove_server, args: {server: n5}}, target: n1, at_s: 8}
  - {kill: {}, target: n1+n2, at_s: 10, for_s: 0.5}
