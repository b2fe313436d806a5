# One MariaDB server with a named volume. The URL is mariadb://app:secret@db/app.
# Set FLUSH_LOG=0 to stop MariaDB from flushing its log at each commit.
services:
  db:
    image: acked-example
    user: mysql
    restart: unless-stopped
    env_file: db.env
    entrypoint: [sh, /start.sh]
    command: --innodb-flush-log-at-trx-commit=${FLUSH_LOG:-1}
    volumes: ["data:/var/lib/mysql", "./start.sh:/start.sh:ro"]

volumes: {data: {}}
