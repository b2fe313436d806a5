# mariadb://admin:secret@source/app, with --setup "sh replicate.sh"
#
# The relay log is named after the container's ID, as MySQL names it by default, so a recreated replica cannot find it.
x-mariadb: &mariadb
  image: acked-example
  entrypoint: [sh, -c, 'exec sh /start.sh --relay-log="$$(uname -n)-relay-bin" "$$@"', sh]
  environment: {ADMIN_PASSWORD: secret}

services:
  source:
    <<: *mariadb
    command: --server-id=1 --log-bin=source
    volumes: ["source:/var/lib/mysql", "../mariadb-pair/start.sh:/start.sh:ro", "./my.cnf:/etc/mysql/conf.d/my.cnf"]
  replica:
    <<: *mariadb
    command: --server-id=2
    volumes: ["replica:/var/lib/mysql", "../mariadb-pair/start.sh:/start.sh:ro", "./my.cnf:/etc/mysql/conf.d/my.cnf"]

volumes: {source: {}, replica: {}}
