"""Parses a user's `postgresql.conf`, and defines which parameters Acked copies to its test servers.

`DIALECT` puts each parameter into one of these groups:

- `durable`: it affects durability, so Acked copies it and shows it in the report. The table gives its default.
- `texts`: its value is text, which Acked copies only if it has the given form.
- `left_out`: it would break the test cluster, so Acked never copies it.
- `needed` and `reserved`: Acked sets it itself, on all nodes alike or for each node.

Any other parameter is copied only if its value is a number or a boolean. `_RULES` describes the values that Acked
cannot reproduce. A rule with `advice` rejects the file, and one without reports an omitted setting.

This module also lists the risks, which are the settings and actions that can lose acknowledged writes. When a
run loses writes, Acked names the risk whose `faults` occurred in the run, whose `log` matches the
servers' output, or that `skips` a copy that the probe found to be missing.
"""

import re
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

from harness.api import UsageError
from harness.api.configuration import ConfigLine, Copy, FaultPattern, Risk
from nodes.systems.configuration import (
    OFF,
    SINGLE_NODE_ADVICE,
    WORD,
    Dialect,
    Include,
    Rule,
    is_on,
    lines_of,
    place_rules,
)

NAMES = "synchronous_standby_names"
LEVEL = "synchronous_commit"
SENDERS = "max_wal_senders"
SLOTS = "max_replication_slots"
DELAY = "recovery_min_apply_delay"
ARCHIVE_MODE = "archive_mode"
ARCHIVE_TIMEOUT = "archive_timeout"

NEVER_ARCHIVED = "was never archived, although later files were"
"""Acked's `restore_command` logs this after the name of a file that is a gap in the archive."""

REFUSAL = (
    r"(?:LOG|FATAL|HINT): +((?:invalid value|unrecognized conf|parameter \"|Available values|Valid units"
    r"|.*is outside the valid range|.*(?:must|cannot) be |.*requires ).*?)(?: in file .*)?$"
)
"""Matches the line with which a server rejects its configuration. Group 1 is the reason."""

_MANUAL = "https://www.postgresql.org/docs/current/"
_DURATION = r"[0-9]{1,10}(\.[0-9]+)? *(us|ms|s|min|h|d)?"
_LINE = re.compile(
    r"(?P<name>[A-Za-z_][\w.$]{0,127})(?:\s*=\s*|\s+|(?='))"
    r"(?:'(?P<quoted>(?:[^'\\]|\\.|'')*)'|(?P<bare>[\w.:/+-]+))\s*(?:#.*)?",
    re.ASCII,
)


def _parse(file: Path, text: str) -> Iterator[ConfigLine | Include]:
    for origin, line in lines_of(file, text):
        match = _LINE.fullmatch(line)
        if not match:
            raise UsageError(f"{origin}: syntax error; expected name = value, with text in single quotes")
        name = match["name"].lower()
        value = match["bare"] or re.sub(r"\\(.)|'(')", r"\1\2", match["quoted"]).strip()
        if name in ("include", "include_if_exists", "include_dir"):
            pattern = "*.conf" if name == "include_dir" else ""
            yield Include(file.parent / value, origin, pattern, optional=name == "include_if_exists")
        else:
            yield ConfigLine(name, value, origin)


_RULES = {
    "no-network": Rule(
        names="listen_addresses",
        values="",  # only the empty value matches
        effect="prevents standbys from connecting",
        advice=SINGLE_NODE_ADVICE,
        replicas=True,
    ),
    **place_rules(directories="data_directory", address="listen_addresses"),
    "own-replication": Rule(
        names="shared_preload_libraries",
        values=r".*\b(bdr|spock|pgactive|multimaster|neon|orioledb)\b.*",
        effect="loads an extension that stores or replicates commits in its own way, which Acked does not run",
        advice="Remove the extension to test plain streaming replication",
    ),
    "other-copies": Rule(
        names="shared_preload_libraries",
        values=r".*\b(citus|pglogical|pgautofailover|repmgr|pg_failover_slots)\b.*",
        effect="loads an extension that takes part in replication or failover. Acked ran without it",
    ),
    "other-tables": Rule(
        names="default_table_access_method",
        values="(?!heap$).+",
        effect="selects another table storage, but Acked tested only heap tables",
    ),
    "target": Rule(
        names=r"(recovery_conf\.)?recovery_target(_name|_time|_xid|_lsn)?",
        effect="makes a standby stop its replay. Acked's standbys ran without it",
        replicas=True,
    ),
    "timeline": Rule(
        names="recovery_target_timeline",
        values="(?!latest).+",
        effect="prevents a standby from following a new primary. Acked's standbys ran with latest",
        replicas=True,
    ),
    "no-queries": Rule(
        names="hot_standby",
        values=OFF,
        effect="is off, so a standby answers no queries. Acked needs them, and ran with it on",
        replicas=True,
    ),
    "slot": Rule(
        names="primary_slot_name",
        effect="makes the primary keep the WAL that a standby needs. Acked's standbys ran without a slot",
        replicas=True,
    ),
    "logical-failover": Rule(
        names="sync_replication_slots|synchronized_standby_slots",
        values=f"(?!({OFF})$).+",
        effect="lets logical replication continue after a failover. Acked ran without it",
        replicas=True,
    ),
}

DIALECT = Dialect(
    parse=_parse,
    canonical=lambda name: name.lower().replace("-", "_"),
    durable={
        LEVEL: "on",
        NAMES: "",
        "fsync": "on",
        "wal_sync_method": "fdatasync",
        "full_page_writes": "on",
        "data_sync_retry": "off",
        "wal_writer_delay": "200ms",
        "wal_sender_timeout": "1min",
        "wal_receiver_timeout": "1min",
        "wal_retrieve_retry_interval": "5s",
        DELAY: "0",
        "wal_level": "replica",
        SENDERS: "10",
    },
    texts={
        NAMES: r'[\w \t,()"*$./:@-]{0,1000}',
        f"wal_.*_(timeout|delay|interval)|{DELAY}|{ARCHIVE_TIMEOUT}": _DURATION,
        ARCHIVE_MODE: WORD,
        f"{SENDERS}|{SLOTS}": "[0-9]{1,6}",
        "wal_consistency_checking": "[a-z0-9_, ]{0,200}",
        "file_(copy|extend)_method|session_replication_role": WORD,
        "debug_io_direct": "[a-z_, ]{0,40}",
        "wal_compression|recovery_prefetch|recovery_init_sync_method|client_min_messages|track_functions": WORD,
        "constraint_exclusion|plan_cache_mode|compute_query_id|default_toast_compression": WORD,
    },
    left_out=(
        # Extensions, logging, debugging, and features that need the user's host.
        r".*\..*|(sys)?log_.*|logging_collector|debug_(?!io_direct).*|trace_.*|jit.*|lc_.*|bonjour.*|krb_.*|event_source"
        # Archives, libraries and tablespaces that the nodes lack, and the replication that Acked sets up itself.
        r"|archive_(?!mode$|timeout$).*|recovery_target.*|primary_.*|.*_libraries|.*_tablespaces?"
        r"|exit_on_error|.*_auth_delay|hot_standby|sync_replication_slots|synchronized_.*"
        # Limits on Acked's connections, sizes that may not fit a test machine, and obsolete names.
        r"|(max|reserved)_connections|default_transaction_.*|db_user_namespace|allow_alter_system"
        r"|huge_page.*|.*_buffers|.*shared_memory.*|max_stack_depth|temp_file_limit|wal_keep_segments"
        r"|idle_session_timeout"
    ),
    needed={
        # These sizes fit on a test machine's 256 MB disk.
        "shared_buffers": "32MB",
        "min_wal_size": "4MB",
        "max_wal_size": "32MB",
        "wal_keep_size": "64MB",
        # Commits that wait for a standby must not use up the connections that Acked needs for administration.
        "superuser_reserved_connections": "15",
        "unix_socket_directories": "",
        "log_checkpoints": "on",  # Acked counts these lines, which are off by default before version 15
    },
    reserved=("listen_addresses", "port", "data_directory", "hba_file", "primary_conninfo", "cluster_name"),
    rules=_RULES,
    unchecked=r".*\..*",  # the server accepts any name with a dot, because it may belong to an extension
    persisted="postgresql.auto.conf",
)


def commit_level(values: Mapping[str, str]) -> str:
    """Return `synchronous_commit` as the server would show it."""
    level = values[LEVEL].lower()
    if is_on(level):
        return "on"
    return "off" if level in ("false", "no", "0") else level


def flushes_commits(values: Mapping[str, str]) -> bool:
    """Return whether a primary flushes each commit before it returns, and so never reuses the commit's offset."""
    return is_on(values["fsync"]) and commit_level(values) != "off"


def commit_risks(values: Mapping[str, str]) -> Iterator[Risk]:
    """Yield the risks that apply with or without Patroni."""
    level = commit_level(values)
    source = f"{_MANUAL}runtime-config-wal.html#GUC-SYNCHRONOUS-COMMIT"
    level_risk = partial(Risk, setting=LEVEL, fix={f"parameters.{LEVEL}": "on"}, source=source)
    if not is_on(values["fsync"]):
        yield Risk(
            setting="fsync",
            effect="The servers never flush, so a power cut loses commits and can corrupt the database.",
            faults=(FaultPattern.POWER_CUT, FaultPattern.REPLICA_POWER_CUT),
            skips=(Copy.PRIMARY_DISK, Copy.REPLICA_DISK),
            # A primary sends only flushed WAL, so a standby is ahead only if the primary has lost some of that.
            log="PANIC: (?!.*(No space|Input/output))|invalid (primary )?checkpoint|invalid page|not read block"
            "|is ahead of the WAL flush position",
            fix={"parameters.fsync": "on"},
            source=f"{_MANUAL}runtime-config-wal.html#GUC-FSYNC",
        )
    if level == "off":
        effect = "A commit returns before any server has written it."
        yield level_risk(effect=effect, faults=(FaultPattern.CRASH, FaultPattern.FAILOVER), skips=tuple(Copy))
    if level == "local":
        effect = "A commit does not wait for any standby, even if standbys are named."
        yield level_risk(effect=effect, faults=(FaultPattern.FAILOVER,), replicas=True)
    if level == "remote_write":
        effect = "A standby confirms a commit before flushing it."
        yield level_risk(effect=effect, faults=(FaultPattern.REPLICA_POWER_CUT,), replicas=True)
    if is_on(values["data_sync_retry"]):
        yield Risk(
            setting="data_sync_retry",
            effect="The server retries a failed flush, although Linux may have dropped the data.",
            faults=(FaultPattern.DISK_ERROR,),
            log="could not fsync file",
            fix={"parameters.data_sync_retry": "off"},
            source=f"{_MANUAL}runtime-config-error-handling.html#GUC-DATA-SYNC-RETRY",
        )
    for name in ("zero_damaged_pages", "ignore_checksum_failure", "ignore_invalid_pages"):
        if is_on(values.get(name)):
            yield Risk(
                setting=name,
                effect="The server continues despite a damaged page. Acked does not test this.",
                fix={f"parameters.{name}": "off"},
                source=f"{_MANUAL}runtime-config-developer.html",
            )
    if not is_on(values["full_page_writes"]):
        yield Risk(
            setting="full_page_writes",
            effect="Recovery cannot repair a page that a power cut has torn.",
            faults=(FaultPattern.TORN_PAGE,),
            fix={"parameters.full_page_writes": "on"},
            source=f"{_MANUAL}runtime-config-wal.html#GUC-FULL-PAGE-WRITES",
        )


def standby_risks(values: Mapping[str, str]) -> Iterator[Risk]:
    """Yield the risks of `synchronous_standby_names`. A server without WAL senders ignores that setting."""
    if values[SENDERS] == "0":
        return
    source = f"{_MANUAL}warm-standby.html#SYNCHRONOUS-REPLICATION"
    if not values[NAMES].strip():
        yield Risk(
            setting=NAMES,
            effect=f"No standby is named, so a commit does not wait for one, regardless of {LEVEL}.",
            faults=(FaultPattern.FAILOVER,),
            fix={f"parameters.{NAMES}": "ANY 1 (*)"},
            source=source,
        )
    elif "*" in values[NAMES]:
        effect = "Any replication client may confirm a commit, even one that cannot be promoted."
        yield Risk(setting=NAMES, effect=effect, replicas=True, source=source)


def archive_risks(values: Mapping[str, str]) -> Iterator[Risk]:
    """Yield the risk of a WAL archive to which only the primary writes."""
    if is_on(values.get(ARCHIVE_MODE)):
        yield Risk(
            setting=ARCHIVE_MODE,
            effect="A promoted standby does not archive the WAL that the old primary has left unarchived. "
            "A restore ends at that gap.",
            log=NEVER_ARCHIVED,
            fix={f"parameters.{ARCHIVE_MODE}": "always"},
            replicas=True,
            source=f"{_MANUAL}warm-standby.html#CONTINUOUS-ARCHIVING-IN-STANDBY",
        )


OPERATIONAL_RISKS = (
    Risk(
        effect="If somebody cancels the wait for a standby, the commit succeeds with only a warning.",
        replicas=True,
        known_issue="02a-postgresql-cancelled-wait",
    ),
    Risk(
        effect="A driver's query timeout also cancels the wait for a standby.",
        replicas=True,
        known_issue="02b-postgresql-driver-timeout",
    ),
    Risk(
        effect="An operator may promote a standby that lacks a commit.",
        replicas=True,
        known_issue="04a-postgresql-wrong-standby",
    ),
)
"""The ways in which an operator or a client can defeat synchronous replication."""

UNSEEN_SETTINGS_RISK = Risk(
    effect=f"Acked did not see the settings of roles, databases and sessions. Each of them can change {LEVEL}. "
    "Acked sees ALTER SYSTEM only if postgresql.auto.conf is passed with --config or is next to such a file."
)


def line(name: str, value: object) -> str:
    """Return a line of `postgresql.conf`."""
    escaped = str(value).replace("\\", "\\\\").replace("'", "''")
    return f"{name} = '{escaped}'\n"
