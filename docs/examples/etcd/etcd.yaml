modes: [quorum]
ports: {client: 2379, peer: 2380}
timeouts: {election: 2}  # etcd picks a random timeout between 1 and 2 seconds
contract: {failover: automatic, any_majority: true}
disk_mb: 512
client: [./client]
requests: [rejoin, version]
member: "{node}=http://{host}:{ports.peer}"
start:
  - etcd
  - --name={node}
  - --data-dir={directory}
  - --listen-client-urls=http://{host}:{ports.client}
  - --advertise-client-urls=http://{host}:{ports.client}
  - --listen-peer-urls=http://{host}:{ports.peer}
  - --initial-advertise-peer-urls=http://{host}:{ports.peer}
  - --initial-cluster={members}
