name: 21c-etcd-lost-disk
system: etcd
mode: quorum
guarantee: no acknowledged write is lost
workload: {name: append, clients: 6, rate: 30}
time_limit_s: 15
recovery_s: 60
faults:
  - {disk-loss: {}, target: primary, at_s: 4, for_s: 3}
