set -eu
export MYSQL_PWD=$ADMIN_PASSWORD
mariadb -h replica -u admin -e "STOP SLAVE; CHANGE MASTER TO master_host='primary', master_user='admin',
    master_password='$ADMIN_PASSWORD', master_use_gtid=slave_pos, master_connect_retry=1; START SLAVE"
mariadb -h primary -u admin -e "CREATE DATABASE IF NOT EXISTS app; GRANT ALL ON app.* TO app IDENTIFIED BY '$APP_PASSWORD'"
