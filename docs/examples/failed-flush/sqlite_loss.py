"""Shows that SQLite in WAL mode loses commits after a failed flush, an exit without closing, and a power cut.

One process commits 20 rows, gets an I/O error for the next, and exits. A second process commits 50 more rows.
Then the power fails. Each option removes one condition of the loss. Keep faulty_disk.py next to this program.
"""

import argparse
import contextlib
import multiprocessing
import os
import sqlite3

import faulty_disk

FAILING_ROW = 20
ROWS = 71


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--no-error", action="store_true", help="let all disk writes succeed")
    parser.add_argument("--close", action="store_true", help="close the database after the error")
    parser.add_argument("--reboot", action="store_true", help="empty the page cache after the error")
    parser.add_argument("--rollback-journal", action="store_true", help="use SQLite's default journal mode")
    options = parser.parse_args()
    faulty_disk.isolate()
    print("SQLite", sqlite3.sqlite_version, flush=True)

    with contextlib.closing(faulty_disk.Disk()) as disk:
        acknowledged = insert_in_new_process(range(FAILING_ROW + 1), options)
        if options.reboot:
            disk.reboot()
        acknowledged |= insert_in_new_process(range(FAILING_ROW + 1, ROWS), options)
        disk.cut_power()
        with contextlib.closing(sqlite3.connect("data/test.db")) as database:
            present = {row for (row,) in database.execute("SELECT id FROM test")}
    print(f"Lost {len(acknowledged - present)} of {len(acknowledged)} acknowledged writes.")


def insert_in_new_process(rows, options):
    """Return the rows whose commits succeeded."""
    committed = multiprocessing.RawArray("b", ROWS)
    writer = multiprocessing.get_context("fork").Process(target=insert, args=(rows, options, committed))
    writer.start()
    writer.join()
    if writer.exitcode != 0:
        raise RuntimeError("the writer failed")
    return {row for row in rows if committed[row]}


def insert(rows, options, committed):
    database = sqlite3.connect("data/test.db", isolation_level=None)
    database.execute("PRAGMA synchronous = EXTRA")
    if not options.rollback_journal:
        database.execute("PRAGMA journal_mode = WAL")
    database.execute("CREATE TABLE IF NOT EXISTS test (id PRIMARY KEY, value)")
    try:
        for row in rows:
            fails = row == FAILING_ROW and not options.no_error
            database.execute("INSERT INTO test VALUES (?, ?)", (row, faulty_disk.MARKER if fails else ""))
            committed[row] = True
    except sqlite3.OperationalError as error:
        print(f"Row {row}: {error}", flush=True)
        if options.close:
            database.close()
    os._exit(0)  # a normal exit would close the database


if __name__ == "__main__":
    main()
