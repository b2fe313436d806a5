# A ledger for PostgreSQL, MySQL and MariaDB. Each payment has a row, and changes the balance of an account.
schema: |
  CREATE TABLE accounts (id integer PRIMARY KEY, balance bigint NOT NULL);
  CREATE TABLE payments (id bigint PRIMARY KEY, account integer NOT NULL, amount integer NOT NULL);
  INSERT INTO accounts VALUES (0, 0), (1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0), (7, 0);
transaction: |
  INSERT INTO payments VALUES (:number, :number % 8, 100);
  UPDATE accounts SET balance = balance + 100 WHERE id = :number % 8;
read: SELECT id FROM payments
invariants:
  balances-match-payments: |
    SELECT id, balance FROM accounts
    WHERE balance <> (SELECT coalesce(sum(amount), 0) FROM payments WHERE account = accounts.id)
