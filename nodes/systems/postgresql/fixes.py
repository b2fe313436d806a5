"""Generates the instructions that apply a fix to live PostgreSQL servers, with or without Patroni.

A fix is a set of safer settings. It applies to all nodes, because any of them may become the primary.
"""

from collections.abc import Collection, Iterator

import yaml

from harness.api.configuration import Fix, Procedure
from nodes.systems.configuration import FLUSH_INSTRUCTION, parameters_of
from nodes.systems.postgresql.configuration import ARCHIVE_MODE, LEVEL, NAMES, line
from nodes.systems.postgresql.settings import PostgresSettings

_NEED_RESTART = {ARCHIVE_MODE, "data_sync_retry", "ignore_invalid_pages"}
_COUNT = "SELECT count(*) FROM pg_stat_replication WHERE "
_STREAMS = "state = 'streaming';"
_CONFIRMS = "sync_state IN ('sync', 'quorum');"
_BLOCKS = "Commits block while too few synchronous standbys answer."
_AFTERWARDS = {
    **dict.fromkeys(("fsync", LEVEL), "Each commit waits for the disk."),
    **dict.fromkeys(
        ("zero_damaged_pages", "ignore_checksum_failure", "ignore_invalid_pages"),
        "A damaged page stops the query or the recovery that reads it.",
    ),
    ARCHIVE_MODE: "The standbys also run archive_command. It must succeed if the archive has an identical file.",
    "check_timeline": "The cluster has no primary while only nodes of an older timeline are up.",
    "data_sync_retry": "A server stops when a flush fails.",
    "full_page_writes": "The primary writes more WAL.",
}


def postgresql_procedure(settings: PostgresSettings, fix: Fix) -> Procedure:
    """Return the instructions that apply `fix` by adding lines to `postgresql.conf`."""
    values = parameters_of(fix)
    checks = list(_check_standbys(settings, values, any_standby=NAMES in values))
    append = "On every node, append this file to postgresql.conf."
    if NAMES in values:
        append += (
            f" If a WAL archiver or a logical subscriber also streams from the primary, replace the * in {NAMES}"
            " with a comma-separated list of the application_name of each node."
        )
    instructions = [*checks, (append,), _reload(values)]
    if values.keys() & _NEED_RESTART:
        instructions.append(("On every node in turn, restart the server. Restart the primary last.",))
    if "fsync" in values:
        instructions.append(FLUSH_INSTRUCTION)
    return Procedure(
        suffix=".conf",
        text="".join(line(name, value) for name, value in values.items()),
        instructions=instructions,
        afterwards=_afterwards(values, blocks=bool(checks)),
    )


def patroni_procedure(settings: PostgresSettings, fix: Fix, *, chooses: bool) -> Procedure:
    """Return the instructions that apply `fix` through Patroni. `chooses` means that `synchronous_mode` is on."""
    values = parameters_of(fix)
    own = {path.partition(".")[2]: value for path, value in fix.items() if path.startswith("patroni.")}
    strict = "synchronous_mode_strict" in own
    checks = list(_check_standbys(settings, values, any_standby=strict or (chooses and LEVEL in values)))
    instructions = [
        *checks,
        (
            "On one node, run in a shell. Replace FILE with the path of this file, and CLUSTER with the scope in"
            " patroni.yml. The command changes the settings in the DCS. Editing bootstrap.dcs instead would have"
            " no effect on a running cluster:",
            "patronictl -c patroni.yml edit-config --force --apply FILE CLUSTER",
        ),
    ]
    if values:
        changed = " OR ".join(
            f"name = '{name}' AND (setting = '{value}' OR pending_restart)" for name, value in values.items()
        )
        instructions += (
            (
                "On every node, delete these from postgresql.parameters in patroni.yml, if they are there."
                " A setting in a node's patroni.yml overrides the same setting in the DCS:",
                *values,
            ),
            ("On one node, run in a shell:", "patronictl -c patroni.yml reload --force CLUSTER"),
            _reload(values),
            (
                f"On every node, repeat this until it shows at least {len(values)}:",
                f"SELECT count(*) FROM pg_settings WHERE {changed};",  # noqa: S608
            ),
        )
    if values.keys() & _NEED_RESTART:
        instructions.append(
            ("On one node, run in a shell:", "patronictl -c patroni.yml restart --force CLUSTER")
        )
    if strict:
        instruction = (
            "On the primary only, repeat this until it shows at least 1. Patroni never chooses a standby"
            " that has the nosync tag as a synchronous standby:"
        )
        instructions.append((instruction, _COUNT + _CONFIRMS))
    if "fsync" in values:
        instructions.append(FLUSH_INSTRUCTION)
    return Procedure(
        suffix=".yml",
        text=yaml.safe_dump({**own, "postgresql": {"parameters": values}} if values else own),
        instructions=instructions,
        afterwards=_afterwards({**own, **values}, blocks=bool(checks)),
    )


def _check_standbys(
    settings: PostgresSettings, names: Collection[str], *, any_standby: bool
) -> Iterator[tuple[str, ...]]:
    """Yield an instruction that checks for enough standbys, if the fix makes commits wait for standbys.

    `names` are the parameters that the fix changes. `any_standby` means that the fix, or Patroni, chooses the
    synchronous standbys, so one streaming standby is enough. Otherwise, the number of standbys that
    `synchronous_standby_names` already requires must be synchronous.
    """
    if not any_standby and LEVEL not in names:
        return
    count = 1 if any_standby else settings.standbys.count
    if count:
        yield (
            f"On the primary only, repeat this until it shows at least {count}."
            " With fewer standbys, the next steps would make commits block:",
            _COUNT + (_STREAMS if any_standby else _CONFIRMS),
        )


def _reload(names: Collection[str]) -> tuple[str, ...]:
    return (
        "On every node, run in SQL. These commands remove the settings from postgresql.auto.conf, which overrides"
        " the other files, and reload the configuration:",
        *(f"ALTER SYSTEM RESET {name};" for name in names),
        "SELECT pg_reload_conf();",
    )


def _afterwards(names: Collection[str], *, blocks: bool) -> list[str]:
    remarks = ["No restart is needed."] if _NEED_RESTART.isdisjoint(names) else []
    remarks += dict.fromkeys(filter(None, map(_AFTERWARDS.get, names)))
    if blocks:
        remarks.append(_BLOCKS)
    return remarks
