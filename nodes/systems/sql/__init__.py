"""Code that the adapters for PostgreSQL, MySQL and MariaDB share."""
