"""What the adapters of PostgreSQL, MySQL and MariaDB share."""
