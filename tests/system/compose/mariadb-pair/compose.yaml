# mariadb://app:secret@proxy:3306/app
#
# A MariaDB primary and a read-only replica have no failover manager. HAProxy alternates between them.
x-mariadb: &mariadb
  image: acked-example:latest
  restart: always
  entrypoint: sh /start.sh
  environment: &passwords {ADMIN_PASSWORD: admin-secret, APP_PASSWORD: secret}
  healthcheck: {test: mariadb -h 127.0.0.1 -u admin -p"$$ADMIN_PASSWORD" -e "SELECT 1", interval: 2s, start_period: 60s}

services:
  primary:
    <<: *mariadb
    command: --server-id=1
    volumes: ["./data/primary:/var/lib/mysql", "./start.sh:/start.sh:ro", "./my.cnf:/etc/mysql/conf.d/my.cnf"]
  replica:
    <<: *mariadb
    command: --server-id=2 --read-only
    volumes: ["./data/replica:/var/lib/mysql", "./start.sh:/start.sh:ro", "./my.cnf:/etc/mysql/conf.d/my.cnf"]
  setup:
    image: acked-example:latest
    environment: *passwords
    command: sh /setup.sh
    volumes: ["./setup.sh:/setup.sh:ro"]
    depends_on:
      primary: {condition: service_healthy}
      replica: {condition: service_healthy}
  proxy:
    image: acked-example:latest
    init: true
    restart: always
    command: haproxy -db -f /haproxy.cfg
    ports: ["127.0.0.1:3306:3306"]
    volumes: ["./haproxy.cfg:/haproxy.cfg:ro"]
    depends_on:
      setup: {condition: service_completed_successfully}
