# redis://:secret@localhost:16379/1
#
# A Redis primary and two replicas have no failover manager.
x-redis: &redis
  image: acked-example
  working_dir: /var/lib/redis
  entrypoint: redis-server --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 --requirepass secret --masterauth secret

services:
  redis1: {<<: *redis, ports: ["16379:6379"]}
  redis2: {<<: *redis, command: --replicaof redis1 6379, depends_on: [redis1]}
  redis3: {<<: *redis, command: --replicaof redis1 6379, depends_on: [redis1]}
