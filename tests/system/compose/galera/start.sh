# Runs a Galera node. g1 creates the cluster if it has no data and g2 is not running.
set -eu
cd /var/lib/mysql
options="--no-defaults --datadir=$PWD --innodb-log-file-size=16M --skip-name-resolve"
if [ ! -d app ] && [ "$(hostname)" = g1 ] && ! bash -c ': >/dev/tcp/g2/3306' 2>/dev/null; then
    mariadb-install-db $options --skip-test-db >/dev/null
    mariadbd $options --bootstrap <<END
FLUSH PRIVILEGES;
CREATE DATABASE app;
GRANT ALL ON app.* TO app IDENTIFIED BY 'secret';
END
    options="$options --wsrep-new-cluster"
fi
rm -f rsync_sst.* wsrep_sst.pid
exec mariadbd $options --socket=/tmp/socket --binlog-format=row --innodb-autoinc-lock-mode=2 \
    --wsrep-on --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-provider-options=gcache.size=16M \
    --wsrep-cluster-address=gcomm://g1,g2,g3 --wsrep-node-address="$(hostname -i)"
