# postgresql://postgres@primary/postgres
#
# A synchronous standby deletes its data and copies the primary at every start.
x-postgres: &postgres
  image: acked-example
  user: postgres
  environment: {PGDATA: /var/lib/postgresql/data}

services:
  primary:
    <<: *postgres
    command: [sh, /start.sh, -c, "synchronous_standby_names=*"]
    volumes: ["primary:/var/lib/postgresql", "./postgresql.sh:/start.sh:ro"]
  standby:
    <<: *postgres
    command:
      - sh
      - -c
      - rm -rf $$PGDATA; until pg_basebackup -h primary -D $$PGDATA -R -c fast; do sleep 1; done; exec postgres -h '*' -k /tmp
    volumes: ["standby:/var/lib/postgresql"]

volumes: {primary: {}, standby: {}}
