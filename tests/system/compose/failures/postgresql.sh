# Creates the database at the first start, and runs the server. WAL_DIRECTORY moves the write-ahead log.
set -eu
if [ -n "${WAL_DIRECTORY:-}" ]; then
    mkdir -p "$WAL_DIRECTORY"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --auth=trust --no-sync ${WAL_DIRECTORY:+--waldir="$WAL_DIRECTORY"}
    printf 'host %s all all trust\n' all replication >>"$PGDATA/pg_hba.conf"
fi
exec postgres -h '*' -k /tmp "$@"
