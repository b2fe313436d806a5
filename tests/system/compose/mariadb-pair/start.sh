set -eu
chown mysql: /var/lib/mysql
[ -d /var/lib/mysql/mysql ] || mariadb-install-db --skip-test-db --skip-name-resolve --skip-log-bin
cat >/tmp/init.sql <<SQL
SET sql_log_bin = 0;
GRANT ALL ON *.* TO admin IDENTIFIED BY '$ADMIN_PASSWORD' WITH GRANT OPTION;
SQL
exec mariadbd --socket=/tmp/socket --bind-address=0.0.0.0 --pid-file=/tmp/pid --init-file=/tmp/init.sql "$@"
