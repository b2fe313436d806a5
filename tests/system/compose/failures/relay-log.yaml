# mariadb://admin:secret@source/app, with --setup "sh replicate.sh"
#
# The relay log is named after the container's ID, so a recreated replica cannot find it.
x-mariadb: &mariadb
  image: acked-example
  entrypoint: [sh, /start.sh, --datadir=/var/lib/mysql, --user=mysql, --skip-name-resolve, --innodb-log-file-size=16M]
  environment: {ADMIN_PASSWORD: secret}

services:
  source:
    <<: *mariadb
    command: --server-id=1 --log-bin=source
    volumes: ["source:/var/lib/mysql", "../mariadb-pair/start.sh:/start.sh:ro"]
  replica:
    <<: *mariadb
    command: --server-id=2
    volumes: ["replica:/var/lib/mysql", "../mariadb-pair/start.sh:/start.sh:ro"]

volumes: {source: {}, replica: {}}
