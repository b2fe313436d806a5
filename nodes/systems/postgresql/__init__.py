"""PostgreSQL with streaming replication. Failover is performed by an operator, by Acked or by Patroni."""
