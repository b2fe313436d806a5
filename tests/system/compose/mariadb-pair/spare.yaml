# An override file that adds a second replica.
services:
  spare:
    extends: {file: compose.yaml, service: replica}
    command: --server-id=3 --read-only
    volumes: ["./data/spare:/var/lib/mysql"]
  setup:
    command: [sh, -c, "sh /setup.sh && sed s/replica/spare/ /setup.sh | sh"]
    depends_on:
      spare: {condition: service_healthy}
