# Three Galera nodes without a proxy.
x-node: &node
  image: acked-example
  user: mysql
  restart: unless-stopped
  entrypoint: [sh, /start.sh]
  volumes: [/var/lib/mysql, "./start.sh:/start.sh:ro"]
services:
  g1: {<<: *node, hostname: g1}
  g2: {<<: *node, hostname: g2}
  g3: {<<: *node, hostname: g3}
