# postgresql://app:secret@pg1,pg2,pg3/app?target_session_attrs=read-write
#
# repmgrd manages three PostgreSQL servers. Nothing fences an isolated primary; it rejoins when it restarts.
# Set SYNCHRONOUS=true to make each commit wait for one standby.
x-postgres: &postgres
  image: acked-example:latest
  user: postgres
  init: true
  restart: unless-stopped
  command: bash /start.sh
  tmpfs: [/tmp]
  environment:
    NODES: pg1 pg2 pg3
    SYNCHRONOUS: ${SYNCHRONOUS:-false}
    PGPASSWORD: repmgr-secret

services:
  pg1:
    <<: *postgres
    hostname: pg1
    volumes: ["pg1:/var/lib/postgresql", "./start.sh:/start.sh:ro"]
  pg2:
    <<: *postgres
    hostname: pg2
    volumes: ["pg2:/var/lib/postgresql", "./start.sh:/start.sh:ro"]
  pg3:
    <<: *postgres
    hostname: pg3
    volumes: ["pg3:/var/lib/postgresql", "./start.sh:/start.sh:ro"]

volumes: {pg1: {}, pg2: {}, pg3: {}}
