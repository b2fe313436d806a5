"""Parses `redis.conf`, and defines which directives can lose writes and how to fix them on running servers.

A server that starts with `appendonly yes` ignores its snapshot, and starts empty if it has no append-only file. A
fix that turns this directive on must therefore make the running server write that file before any restart.

`DIALECT` says which directives Acked copies to its test servers. It copies those in `durable`, which affect
durability and are listed with their defaults, and those whose values match `texts`. It never copies those in
`left_out`, and sets `needed` and `reserved` itself. Any other directive is copied only if its value is a number or
a boolean. A `Rule` with `advice` rejects the file, and one without reports an omitted setting.

Acked reports a `Risk` as the cause if a run with one of its `faults` loses writes, or if the probe finds that
acknowledgements do not wait for a copy in its `skips`. A log line that matches `log` is quoted. Unless the line is
`routine`, it also identifies the cause by itself.
"""

import re
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

from harness.api import UsageError
from harness.api.configuration import ConfigLine, Copy, FaultPattern, Fix, Procedure, Risk
from nodes.systems.configuration import (
    OFF,
    ON,
    SINGLE_NODE_ADVICE,
    WORD,
    Dialect,
    Include,
    Rule,
    is_on,
    lines_of,
    parameters_of,
    place_rules,
    remainder_rule,
)

REFUSAL = r"^(>>> '.*\n.*)"

_MANUAL = "https://redis.io/docs/latest/operate/oss_and_stack/management/"
_NEW_NAMES = {"primaryauth": "masterauth", "primaryuser": "masteruser"}

_QUOTED = re.compile(rb'"(?:\\.|[^"])*+"' rb"|'(?:\\'|[^'])*+'")
_WORD = re.compile(rb"""(?:[^\s"']|%b)++""" % _QUOTED.pattern)
_ESCAPES = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}

OF_MODULES = r".*\..*|(search|ts|bf|cf)-.*"
"""The directives of modules. Only those that Redis 8 ships have names without a dot."""
_HARMLESS = (
    r"(tls|rdma|vset)-.*|(repl-)?mptcp|io-threads-do-reads|dynamic-hz|locale-collate|hide-user-data-from-log"
    r"|set-max-listpack-(entries|value)"
)
"""The directives that cannot affect durability, and that some builds or releases lack."""


def _canonical(name: str) -> str:
    return _NEW_NAMES.get(name.lower(), name.lower().replace("slave", "replica"))


def _parse(file: Path, text: str) -> Iterator[ConfigLine | Include]:
    for origin, line in lines_of(file, text):
        name, *words = _split(origin, line)
        if not words or not re.fullmatch(r"[A-Za-z][\w.-]{0,127}", name, re.ASCII):
            raise UsageError(f"{origin}: syntax error; expected a directive and its value")
        if name.lower() == "sentinel":
            raise UsageError(
                f"{origin}: Acked does not read Sentinel's file; use --set settings.failover=sentinel"
            )
        path = file.parent / words[0]
        if name.lower() != "include":
            yield ConfigLine(_canonical(name), " ".join(words), origin)
        elif words[1:]:
            raise UsageError(f"{origin}: include takes one path; write a separate line for each file")
        elif re.search(r"[*?[]", path.name):
            # Acked expands only the last part of a path, so it rejects a pattern in a directory's name.
            optional = not re.search(r"[*?[]", str(Path(words[0]).parent))
            yield Include(path.parent, origin, path.name, optional, hidden=path.name.startswith("."))
        else:
            yield Include(path, origin)


def _split(origin: str, line: str) -> list[str]:
    """Return the words of a line, by the rules of `sdssplitargs` in the servers' source."""
    if _WORD.sub(b"", line.encode()).strip():
        raise UsageError(f"{origin}: a quote is not closed")
    words = (_QUOTED.sub(_unquote, word[0]) for word in _WORD.finditer(line.encode()))
    return [word.decode(errors="replace") for word in words]


def _unquote(quoted: re.Match[bytes]) -> bytes:
    text = quoted[0][1:-1]
    if quoted[0].startswith(b"'"):
        return text.replace(b"\\'", b"'")
    return re.sub(rb"\\(?:x([0-9a-fA-F]{2})|(.))", _unescape, text)


def _unescape(escape: re.Match[bytes]) -> bytes:
    return bytes([int(escape[1], 16)]) if escape[1] else _ESCAPES.get(escape[2], escape[2])


def _rejects_replicas(values: Mapping[str, str | None]) -> bool:
    """Return whether a replica logs in as the default user, but not with that user's password."""
    return "masteruser" not in values and values.get("masterauth") != values.get("requirepass")


def _has_no_password(values: Mapping[str, str | None]) -> bool:
    return not any(map(values.get, ("requirepass", "user", "aclfile")))


_RULES = {
    **place_rules(directories="dir", address="bind"),
    "cluster": Rule(
        names="cluster-enabled",
        values=ON,
        effect="makes a Redis Cluster, which Acked does not run",
        advice="Remove the line and add --nodes 1 to test the durability of a single server",
    ),
    "raft": Rule(
        names="loadmodule",
        values=r"(\S*/)?(lib)?(redis-?)?(raft|crdt)[^/ ]*( .*)?",
        effect="loads a module that replicates in its own way, which Acked does not run",
        advice="Remove the line to test a primary with replicas",
        repeats=True,
    ),
    "no-port": Rule(
        names="port",
        values="0",
        effect="is 0 and tls-replication is off, so no replica can connect",
        advice=SINGLE_NODE_ADVICE,
        replicas=True,
        unless=("tls-replication",),
    ),
    "no-sync": Rule(
        names="rename-command",
        values="(psync|replconf) .*",
        effect="renames or removes a command that replicas need",
        advice=SINGLE_NODE_ADVICE,
        replicas=True,
        repeats=True,
    ),
    "no-failover": Rule(
        names="rename-command",
        values="(replicaof|slaveof|wait|info|multi|exec|config|client|failover|ping|publish|subscribe) .*",
        effect="renames or removes a command that a failover or WAIT needs. Acked ran without this line",
        replicas=True,
        repeats=True,
    ),
    "priority": Rule(
        names="replica-priority",
        values="0",
        effect="is 0, so Sentinel would never promote this server. Acked let any replica be promoted",
        replicas=True,
    ),
    "best-priority": Rule(
        names="replica-priority",
        effect="was not applied, because Acked reserves the priority 1 for the replica that it promotes",
        replicas=True,
    ),
    "hidden": Rule(
        names="replica-announced",
        values=OFF,
        effect="is off, so Sentinel does not list this server. Acked ran with it on",
        replicas=True,
    ),
    # These effects begin with a comma, because reports hide the word that follows the name of a password.
    "password": Rule(
        names="requirepass",
        when=_rejects_replicas,
        effect=", without an equal masterauth, keeps a replica from logging in. Acked set no password",
        replicas=True,
    ),
    "no-password": Rule(
        names="masterauth",
        when=_has_no_password,
        effect=", without requirepass, makes the login of a replica fail. Acked set no password",
        replicas=True,
    ),
    "remainder": remainder_rule(
        "(?!replica-(announce|priority)|.*cpulist|repl-mptcp)(repl|replica|aof|rdb|shutdown)-.*"
    ),
}

DIALECT = Dialect(
    parse=_parse,
    canonical=_canonical,
    durable={
        "appendonly": "no",
        "appendfsync": "everysec",
        "no-appendfsync-on-rewrite": "no",
        "aof-load-truncated": "yes",
        "save": "3600 1 300 100 60 10000",
        "stop-writes-on-bgsave-error": "yes",
        "min-replicas-to-write": "0",
        "min-replicas-max-lag": "10",
        "repl-timeout": "60",
        "repl-diskless-sync-delay": "5",
        "replica-read-only": "yes",
        "maxmemory": "0",
        "maxmemory-policy": "noeviction",
    },
    texts={
        "save": "[0-9 ]{0,200}",
        "repl-timeout|repl-diskless-sync-delay|min-replicas-(max-lag|to-write)": "[0-9]{1,10}",
        "client-output-buffer-limit": "(replica|slave)( [0-9]{1,20}[kmgb]{0,2}){3}",
        "shutdown-on-sig(int|term)": "((default|save|nosave|now|force|safe|failover) ?){1,6}",
        "repl-diskless-load|propagation-error-behavior|rdb-version-check|sanitize-dump-payload": WORD,
        "replica-priority": "[2-9]|[1-9][0-9]{1,9}",
    },
    left_out=(
        rf"{OF_MODULES}|{_HARMLESS}|supervised|protected-mode|syslog-.*|cluster-.*|enable-.*|oom-.*|.*cpulist"
        r"|io-threads.*|replica-announce.*|maxclients|databases|timeout|loadmodule|rename-command"
        # Defragmentation needs the allocator that Redis ships, which Debian's build does not use.
        r"|proc-title-template|set-proc-title|activedefrag|active-defrag-.*"
    ),
    # A server may call a directive unknown if it gets only one of several arguments.
    unchecked=f"{_HARMLESS}|loadmodule|rename-command|save|client-output-buffer-limit|oom-score-adj-values",
    loads_modules="loadmodule",
    needed={"protected-mode": "no", "repl-diskless-sync-delay": "0"},
    reserved=("bind", "port", "dir", "replicaof", "daemonize"),
    rules=_RULES,
    booleans=("no", "yes"),
)


_OF_SENTINEL = (
    Risk(
        effect="SENTINEL FAILOVER leaves the old primary writable for seconds, and then discards those writes.",
        faults=(FaultPattern.SWITCHOVER,),
        log="Executing user requested FAILOVER",
        routine=True,
        source="https://github.com/redis/redis/issues/13118",
    ),
    Risk(
        effect="A replaced primary still accepts writes, even after a restart. "
        "Sentinel then discards the writes of one of the two primaries.",
        faults=(FaultPattern.STALE_PRIMARY,),
        replicas=True,
        log=r"\+convert-to-slave",
        source=f"{_MANUAL}sentinel/",
    ),
)


def risks(values: Mapping[str, str], *, waits: bool, sentinel: bool) -> Iterator[Risk]:
    """Yield the ways in which a configuration can lose writes. `waits` is true if clients check WAIT's result."""
    flushed = {"parameters.appendonly": "yes", "parameters.appendfsync": "always"}
    unflushed = partial(Risk, skips=(Copy.PRIMARY_DISK,), routine=True, source=f"{_MANUAL}persistence/")
    if not is_on(values["appendonly"]):
        saves_on_exit = values["save"] and "nosave" not in values.get("shutdown-on-sigterm", "").lower()
        yield unflushed(
            setting="appendonly",
            effect="A server restarts from its last snapshot, or empty, so all later writes are lost.",
            faults=(FaultPattern.CRASH,) if saves_on_exit else (FaultPattern.CRASH, FaultPattern.SHUTDOWN),
            log="DB loaded from disk",
            fix=flushed,
        )
    elif values["appendfsync"].lower() != "always":
        yield unflushed(
            setting="appendfsync",
            effect="The server acknowledges a write before flushing it.",
            faults=(FaultPattern.CRASH,),
            log="(short read while loading|Fail to fsync|writing to) the AOF",
            fix={"parameters.appendfsync": "always"},
        )
    effect = "The primary acknowledges writes before replicating them, even with min-replicas-to-write."
    pattern = FaultPattern.FAILOVER
    if waits:
        effect = "WAIT counts replicas that have not flushed the write."
        pattern = FaultPattern.REPLICA_POWER_CUT
    yield Risk(
        effect=effect,
        faults=(pattern,),
        log=r"\+switch-master",
        routine=True,
        source=f"{_MANUAL}replication/",
    )
    if sentinel:
        yield from _OF_SENTINEL
    if is_on(values["no-appendfsync-on-rewrite"]):
        yield Risk(
            setting="no-appendfsync-on-rewrite",
            effect="The server does not flush during a save or rewrite.",
            faults=(FaultPattern.CRASH,),
            log="Background (append only file rewriting|saving) started",
            routine=True,
            fix={"parameters.no-appendfsync-on-rewrite": "no"},
            source=f"{_MANUAL}config-file/",
        )
    if values["maxmemory"] != "0" and values["maxmemory-policy"].lower() != "noeviction":
        yield Risk(
            setting="maxmemory-policy",
            effect="A server that reaches maxmemory evicts keys. Acked does not try to reach that limit.",
            fix={"parameters.maxmemory-policy": "noeviction"},
            source="https://redis.io/docs/latest/develop/reference/eviction/",
        )
    if not is_on(values["replica-read-only"]):
        yield Risk(
            setting="replica-read-only",
            effect="A replica acknowledges writes that it does not replicate.",
            replicas=True,
        )
    name = "replica-ignore-disk-write-errors"
    if is_on(values.get(name)):
        yield Risk(
            setting=name, effect="A replica continues although writes to its disk have failed.", replicas=True
        )
    if waits:
        yield Risk(
            effect="A client may ignore the count that WAIT returns.", known_issue="15a-redis-wait-ignored"
        )
    if not sentinel:
        effect = (
            "Sentinel does not fence a primary. Add --set settings.failover=sentinel to test its failover."
        )
        yield Risk(effect=effect, replicas=True, known_issue="14b-redis-sentinel-partition")
    yield Risk(effect="Acked did not read sentinel.conf or any changes made with CONFIG SET.")


def line(name: str, value: object) -> str:
    """Return a line of `redis.conf`."""
    return f"{name} {value}\n" if value else f'{name} ""\n'


AOF_WRITTEN = (
    "aof_enabled:1",
    "aof_rewrite_in_progress:0",
    "aof_rewrite_scheduled:0",
    "aof_last_bgrewrite_status:ok",
)
"""What INFO shows once a running server has written its first append-only file."""
_WITHOUT_CONFIG = (
    ". If rename-command has renamed CONFIG, type that name. If it has removed CONFIG, first delete that line,"
    " run SHUTDOWN SAVE, and start the server again"
)
_AFTERWARDS = {
    "appendfsync": "Each write waits for the disk. A server exits if its disk is full or fails.",
    "no-appendfsync-on-rewrite": "Writes may wait longer while a server saves.",
    "maxmemory-policy": "A full server refuses writes.",
}


def procedure(system: str, fix: Fix, *, renames: bool) -> Procedure:
    """Return the instructions for a fix of running servers. Set `renames` if the user's file renames commands."""
    values = parameters_of(fix)
    commands = (f"CONFIG SET {name} {value}" for name, value in values.items())
    advice = _WITHOUT_CONFIG if renames else ""
    instructions: list[tuple[str, ...]] = [(f"On every node, run in {system}-cli{advice}:", *commands)]
    append = f"On every node, append this file to {system}.conf"
    if values.pop("appendonly", None):
        warning = "If a server restarts with the line below before step 2 is complete, it loses all its data"
        instructions.append(("On every node, repeat INFO persistence until it shows:", *AOF_WRITTEN))
        instructions.append((f"{append}, and then append the line below. {warning}:", "appendonly yes"))
    else:
        instructions.append((f"{append}.",))
    afterwards = [] if renames else ["No restart is needed."]
    afterwards += filter(None, map(_AFTERWARDS.get, values))
    return Procedure(
        suffix=".conf",
        text="".join(line(name, value) for name, value in values.items()),
        instructions=instructions,
        afterwards=afterwards,
    )
