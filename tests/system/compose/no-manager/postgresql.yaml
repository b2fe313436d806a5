# postgresql://postgres@pg1/postgres
#
# A PostgreSQL primary waits for both of its standbys, or for as many as SYNCHRONOUS says. There is no failover manager.
x-postgres: &postgres
  image: acked-example
  user: postgres
  environment: {PGDATA: /var/lib/postgresql/main}
  entrypoint: [sh, /start.sh]
  command: [-c, listen_addresses=*, -c, unix_socket_directories=, -c, "synchronous_standby_names=ANY ${SYNCHRONOUS:-2} (*)"]
  volumes: [/var/lib/postgresql, "./postgresql.sh:/start.sh:ro"]

services:
  pg1: {<<: *postgres, hostname: pg1}
  pg2: {<<: *postgres, hostname: pg2}
  pg3: {<<: *postgres, hostname: pg3}
