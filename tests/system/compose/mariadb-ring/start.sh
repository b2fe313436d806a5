#!/usr/bin/env bash
# Usage: start.sh SERVER_ID PEER. After the peer restarts, replication resumes only after the clients have stopped.
set -euo pipefail

: >/init.sql
if [[ ! -d /var/lib/mysql/mysql ]]; then
    mariadb-install-db --user=mysql --skip-test-db --innodb-log-file-size=8M
    cat >/init.sql <<END
SET sql_log_bin = 0;
CREATE DATABASE app;
GRANT ALL ON *.* TO app@'%' IDENTIFIED BY 'secret';
CHANGE MASTER TO master_host='$2', master_user='app', master_password='secret', master_connect_retry=20;
START SLAVE;
END
fi
install --directory --owner=mysql /run/mysqld
exec mariadbd --user=mysql --bind-address=0.0.0.0 --skip-name-resolve --innodb-log-file-size=8M --init-file=/init.sql \
    --server-id="$1" --gtid-domain-id="$1" --log-bin=log --sync-binlog=1 --binlog-format=statement
