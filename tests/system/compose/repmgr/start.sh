# Creates, clones or restarts this node, and runs repmgrd. A former primary is cloned again from the new one.
set -eu
export PGDATA=/var/lib/postgresql/data PGCONNECT_TIMEOUT=2
CONF=/tmp/repmgr.conf READY=/var/lib/postgresql/registered
cat >$CONF <<EOF
node_id=${HOSTNAME#pg}
node_name='$HOSTNAME'
conninfo='host=$HOSTNAME user=repmgr dbname=repmgr connect_timeout=2 tcp_user_timeout=3000'
data_directory='$PGDATA'
pg_bindir='/usr/lib/postgresql/15/bin'
failover=automatic
promote_command='repmgr -f $CONF standby promote'
follow_command='repmgr -f $CONF standby follow --upstream-node-id=%n'
monitor_interval_secs=1
reconnect_attempts=2
reconnect_interval=1
EOF

# Sets $primary to another node that is a primary, and $standby to one that is a standby.
look() {
    primary= standby=
    for node in ${NODES/$HOSTNAME/}; do
        case $(psql -h $node -U repmgr -Atc 'SELECT pg_is_in_recovery() FROM repmgr.nodes LIMIT 1' 2>/dev/null) in
        f) primary=$node ;;
        t) standby=$node ;;
        esac
    done
}

create() {
    rm -rf $PGDATA
    initdb --no-sync --auth-host=scram-sha-256 --auth-local=peer
    cat >>$PGDATA/postgresql.conf <<EOF
listen_addresses = '*'
unix_socket_directories = '/tmp'
shared_preload_libraries = repmgr
wal_keep_size = 128MB
wal_retrieve_retry_interval = 1s
EOF
    [ $SYNCHRONOUS = false ] || echo "synchronous_standby_names = 'ANY 1 (*)'" >>$PGDATA/postgresql.conf
    printf 'host %s all all scram-sha-256\n' all replication >>$PGDATA/pg_hba.conf
    pg_ctl start
    psql -h /tmp -v ON_ERROR_STOP=on <<EOF
SET synchronous_commit = local;
CREATE USER repmgr SUPERUSER PASSWORD '$PGPASSWORD';
ALTER USER repmgr SET synchronous_commit = local;
CREATE DATABASE repmgr OWNER repmgr;
CREATE USER app PASSWORD 'secret';
CREATE DATABASE app OWNER app;
EOF
    repmgr -f $CONF primary register
}

clone() {
    until [ -n "$primary" ]; do sleep 1; look; done
    rm -rf $READY $PGDATA
    repmgr -f $CONF -h $primary -U repmgr -d repmgr standby clone --fast-checkpoint --force
    pg_ctl start
    repmgr -f $CONF standby register --force --wait-sync=30
}

trap 'pg_ctl stop --mode fast; exit' TERM
rm -f $PGDATA/postmaster.pid
look
if [ ! -e $READY ]; then
    if [ $HOSTNAME = pg1 ] && [ -z "$primary$standby" ]; then create; else clone; fi
elif [ -e $PGDATA/standby.signal ]; then
    pg_ctl start
    [ -z "$primary" ] || repmgr -f $CONF standby follow || { pg_ctl stop --mode immediate; clone; }
else
    # The standbys may be in the middle of an election.
    for _ in $(seq 15); do [ -z "$primary" ] && [ -n "$standby" ] || break; sleep 1; look; done
    if [ -n "$primary" ]; then clone; else pg_ctl start; fi
fi
[ -e $READY ] || { sync -f $PGDATA; touch $READY; sync -f $READY; }
while true; do repmgrd -f $CONF --daemonize=false --no-pid-file || sleep 1; done &
wait
