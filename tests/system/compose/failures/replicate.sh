# Points the replica at the source's current position.
set -eu
sql() { docker compose exec -T -e MYSQL_PWD=secret "$1" mariadb -h 127.0.0.1 -u admin -N -e "$2"; }
sql replica "SELECT 1"
position=$(sql source "SHOW MASTER STATUS")
set -- $position
sql replica "STOP SLAVE; CHANGE MASTER TO master_host = 'source', master_user = 'admin', master_password = 'secret',
    master_log_file = '$1', master_log_pos = $2; START SLAVE"
sql source "CREATE DATABASE IF NOT EXISTS app"
