# Discards the relay log of the node $ACKED_NODE, and resumes replication after the last applied transaction.
docker compose exec -T -e MYSQL_PWD=secret "$ACKED_NODE" mariadb -h 127.0.0.1 -u admin -e "STOP SLAVE; RESET SLAVE;
    CHANGE MASTER TO master_host = 'source', master_user = 'admin', master_password = 'secret',
    master_use_gtid = slave_pos; START SLAVE"
