"""The values of `System.corruption_messages` and `System.copy_messages` that several adapters share.

A message is listed only if a correct server never logs it after a crash. That excludes the end of a torn log, and
the pages that a server restores by itself, such as those of PostgreSQL's free space map or of InnoDB's doublewrite
buffer. It also excludes a broken stream from another node, and a snapshot that the server skips as incomplete.
"""

POSTGRESQL_CORRUPTION = (
    r"(ERROR|FATAL|PANIC): +(\w{5}: )?("
    r"invalid page in block"
    r"|could not read blocks? .*: read only \d+ of \d+ bytes"
    r"|could not locate a valid checkpoint record"
    r"|WAL contains references to invalid pages"
    r"|incorrect checksum in control file"
    r"|relation mapping file .* contains (incorrect checksum|invalid data)"
    r"|index .* (contains (unexpected zero|corrupted) page|is not a btree)"
    r"|corrupted (page pointers|item lengths|line pointer)"
    r"|(missing|unexpected) chunk (number|size) .* for toast value"
    r"|compressed \w+ data is corrupt"
    r")",
    # With `zero_damaged_pages`, the server discards a page of a table or an index, and continues.
    r"WARNING: +(\w{5}: )?invalid page in block \d+ of relation \S+/\d+\"?; zeroing out page",
    r"DETAIL: +Could not read from file \"pg_xact/\w+\" at offset \d+: (read too few bytes|Success)",
)

PATRONI_COPIES = (
    ("INFO: trying to bootstrap from", "INFO: bootstrapped from"),
    ("INFO: running pg_rewind from", "INFO: pg_rewind exit code=0"),
)

INNODB_CORRUPTION = (
    r"\[ERROR\].*InnoDB\W+("
    r"Database page corruption on disk"
    r"|Failed to read page .*: (Page read from tablespace is corrupted|Data structure corruption)"
    r"|(File|Datafile|Table|Index|The B-tree of index) .* is (marked as )?corrupted"
    r"|Unable to apply log to corrupted page"
    r"|Corrupted page .* could not be found in the doublewrite buffer"
    r")",
)

GALERA_COPIES = ((r"wsrep_sst_\w+ --role 'joiner'", "SST succeeded for position|SST received"),)

REDIS_CORRUPTION = (
    "Bad file format reading the append only file",
    "Error reading the RDB (base file|preamble)",
    "Invalid AOF manifest file format",
    "Wrong RDB checksum",
)

SQLITE_CORRUPTION = ("database disk image is malformed", "file is not a database")
