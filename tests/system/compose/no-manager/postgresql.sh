set -eu
if [ ! -d "$PGDATA" ] && [ "$(uname -n)" = pg1 ]; then
    initdb --auth=trust
    printf 'host %s all all trust\n' all replication >>"$PGDATA/pg_hba.conf"
fi
until [ -d "$PGDATA" ] || pg_basebackup --host=pg1 --pgdata="$PGDATA" --write-recovery-conf --checkpoint=fast; do
    sleep 1
done
exec postgres "$@"
