# Two writable servers that replicate from each other, behind a load balancer.
services:
  m1: {image: acked-example, command: bash /start.sh 1 m2, volumes: ["./start.sh:/start.sh"]}
  m2: {image: acked-example, command: bash /start.sh 2 m1, volumes: ["./start.sh:/start.sh"]}
  proxy:
    image: acked-example
    command: haproxy -f /haproxy
    configs: [haproxy]
    depends_on: [m1, m2]

configs:
  haproxy:
    content: |
      listen db
        bind :3306
        balance roundrobin
        server m1 m1:3306 check
        server m2 m2:3306 check
