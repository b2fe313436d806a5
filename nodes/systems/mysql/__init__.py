"""MySQL and MariaDB with asynchronous or semi-synchronous replication, and failover by GTID."""
