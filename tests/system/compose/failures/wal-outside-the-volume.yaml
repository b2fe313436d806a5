# postgresql://postgres@db/postgres
#
# The data directory is in a volume, but the write-ahead log is in the container's own layer.
services:
  db:
    image: acked-example
    user: postgres
    restart: unless-stopped
    entrypoint: [sh, /start.sh]
    environment: {PGDATA: /var/lib/postgresql/data, WAL_DIRECTORY: /var/tmp/wal}
    volumes: ["data:/var/lib/postgresql", "./postgresql.sh:/start.sh:ro"]

volumes: {data: {}}
