"""Parses Patroni's configuration files, and defines which of their settings can lose writes (risks).

In this module, Patroni's own settings are called `patroni.NAME`. PostgreSQL's parameters keep their names.

A YAML file is parsed once for each of three *parts*:

- `live` is the output of `patronictl show-config`: the dynamic configuration of a running cluster.
- `bootstrap` is the section `bootstrap.dcs` of `patroni.yml`: the initial dynamic configuration.
- `local` is the rest of `patroni.yml`, which applies to one node.

Other keys get the prefix of their section, such as `tags.` or `postgresql.`, or `local.` at the top level of
`patroni.yml`. `_RULES` matches these names. A rule with `advice` rejects the file, and one without reports an
omitted setting or a warning. In a `Configuration`, `taken` has the lines that Acked copies, and `left_out` has the
origins of all others.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import yaml
from msgspec.structs import replace

from harness.api import Mode, SettingError, SystemConfig, UsageError
from harness.api.configuration import ConfigLine, Configuration, FaultPattern, Risk
from nodes.systems import unknown_options
from nodes.systems.configuration import OFF, ON, Rule, is_on, remainder_rule
from nodes.systems.postgresql import configuration
from nodes.systems.postgresql.configuration import NAMES, SENDERS

_OWN = "patroni."
_PARTS = ("live", "bootstrap", "local")
_LOCAL_KEYS = ("scope", "name", "restapi", "etcd", "etcd3", "consul", "zookeeper", "kubernetes", "raft")
"""The keys that distinguish `patroni.yml` from a dynamic configuration. Each may come from the environment."""
_MANUAL = "https://patroni.readthedocs.io/en/latest/replication_modes.html"

_DEFAULTS = {
    "synchronous_mode": False,
    "synchronous_mode_strict": False,
    "synchronous_node_count": 1,
    "maximum_lag_on_failover": 1048576,
    "check_timeline": False,
    "failsafe_mode": False,
    "ttl": 30,
    "loop_wait": 10,
    "retry_timeout": 10,
}
_PRESETS = {"ttl": 20, "loop_wait": 1, "retry_timeout": 6}
"""Timeouts for runs without a configuration file. Current releases of Patroni accept no shorter `ttl`."""

_TAKEN = (
    *_DEFAULTS,
    "maximum_lag_on_syncnode",
    "max_timelines_history",
    *(f"{role}_{what}_timeout" for role in ("master", "primary") for what in ("start", "stop")),
)
_USE_SLOTS = "postgresql.use_slots"
_PG_CTL_TIMEOUT = "postgresql.pg_ctl_timeout"
_FOR_SERVER = {_USE_SLOTS: f"{ON}|{OFF}", _PG_CTL_TIMEOUT: "[0-9]{1,9}"}
"""The keys of the section `postgresql` that Acked copies, and the patterns of their values."""


def read(files: Sequence[Path]) -> Configuration:
    """Read `patroni.yml`, the output of `patronictl show-config`, and `.conf` files, with Patroni's precedence.

    The output of `show-config` replaces `bootstrap.dcs`. The local parameters in `patroni.yml` override both.
    """
    beside = DIALECT.find_persisted(files)
    files = [*files, *beside]
    patroni_files = [file for file in files if file.suffix != ".conf"]
    auto_conf_files = [file for file in files if file.name.endswith(".auto.conf")]
    conf_files = [file for file in files if file not in (*patroni_files, *auto_conf_files)]
    live, bootstrap, local = (
        replace(DIALECT, parse=partial(_parse, part)).read_in_order(patroni_files) for part in _PARTS
    )
    dynamic = live if live.taken or live.left_out else bootstrap
    layers = (DIALECT.read_in_order(conf_files), dynamic, local, DIALECT.read_in_order(auto_conf_files))
    left_out = {name: origin for layer in layers for name, origin in layer.left_out.items()}
    name = "postgresql.custom_conf"
    if name in left_out and not conf_files:
        advice = "Copy that file to a name that ends in .conf, and pass the copy with --config"
        raise UsageError(f"{left_out[name]}: {name} names a file with more parameters. {advice}")
    warnings = [warning for layer in layers for warning in layer.warnings]
    taken = tuple(line for layer in layers for line in layer.taken)
    # Warn about durability settings that only `bootstrap.dcs` has, if the live configuration has replaced it.
    replaced = DIALECT.durable.keys() - {line.name for line in taken}
    if ignored := [f"{line.origin}: {line.name}" for line in bootstrap.taken if line.name in replaced]:
        why = "it took another file for the output of `patronictl show-config`, which replaces bootstrap.dcs"
        warnings.append(f"{', '.join(ignored)}: Acked ignored this, because {why}.")
    followed = tuple(
        name for layer in layers for name in layer.followed if layer.left_out[name] == left_out[name]
    )
    from_host = tuple(origin for layer in layers for origin in layer.from_host)
    return Configuration(
        files=tuple(map(str, files)),
        digests=tuple(dict.fromkeys(file for layer in layers for file in layer.digests)),
        taken=taken,
        left_out=left_out,
        followed=followed,
        from_host=from_host,
        warnings=tuple(warnings),
        unread=tuple(include for layer in layers for include in layer.unread),
        beside=tuple(map(str, beside)),
        watched=tuple(line for layer in layers for line in layer.watched),
    )


def _parse(part: str, file: Path, text: str) -> Iterator[ConfigLine]:
    """Yield the lines of a YAML file that belong to `part`, which is one of `_PARTS`."""
    entries = partial(_entries, file)
    try:
        top = entries(yaml.compose(text, yaml.SafeLoader))
        bootstrap = entries(top.pop("bootstrap", None))
        is_patroni_yml = bool(bootstrap or top.keys() & _LOCAL_KEYS)
        dynamic = entries(bootstrap.pop("dcs", None)) if is_patroni_yml else top
        server = entries((top if part == "local" else dynamic).get("postgresql"))
        parameters = {name.lower(): node for name, node in entries(server.pop("parameters", None)).items()}
        tags = entries(top.pop("tags", None))
        recovery = entries(server.pop("recovery_conf", None))
        watchdog = entries(top.pop("watchdog", None))
    except (yaml.YAMLError, RecursionError) as error:
        mark = getattr(error, "problem_mark", None)
        # The name of an alias or a tag may be a password that lacks its quotes.
        cause = re.sub(r"(alias|handle) .*", r"\1", getattr(error, "problem", None) or "it cannot be parsed")
        raise UsageError(f"{file}:{mark.line + 1 if mark else 1}: this is not valid YAML: {cause}") from None
    if not is_patroni_yml and top.keys().isdisjoint((*_TAKEN, "postgresql")):
        raise UsageError(f"{file}: expected a YAML mapping of Patroni's settings, such as ttl or bootstrap")
    file_parts = ("bootstrap", "local") if is_patroni_yml else ("live",)
    if part not in file_parts:
        return
    if part == "local" and "use_slots" in server:  # Patroni reads it only from the dynamic configuration
        top["use_slots"] = server.pop("use_slots")
    local = {"bootstrap.": bootstrap, "local.": top, "tags.": tags, "watchdog.": watchdog}
    own = local if part == "local" else {_OWN: dynamic}
    for prefix, table in {**own, "": parameters, "recovery_conf.": recovery, "postgresql.": server}.items():
        for name, node in table.items():
            if (name != "postgresql" or table is bootstrap) and not _is_empty(node):
                yield ConfigLine(prefix + name, _text_of(node), f"{file}:{node.start_mark.line + 1}")


def _text_of(node: yaml.Node) -> str:
    """Return a value as rules see it. "{}" stands for a mapping or a nested list, whose contents are not kept."""
    if isinstance(node, yaml.ScalarNode):
        return str(node.value)
    if all(isinstance(element, yaml.ScalarNode) for element in node.value):
        return f"[{','.join(element.value for element in node.value)}]"
    return "{}"


def _is_empty(node: yaml.Node) -> bool:
    return node.value == [] or node.tag == "tag:yaml.org,2002:null"


def _entries(file: Path, node: yaml.Node | None) -> dict[str, yaml.Node]:
    if node is None or _is_empty(node):
        return {}
    if not isinstance(node, yaml.MappingNode):
        raise UsageError(
            f"{file}:{node.start_mark.line + 1}: expected a YAML mapping, with lines of name: value"
        )
    yaml.constructor.SafeConstructor().flatten_mapping(node)
    named = (pair for pair in node.value if isinstance(pair[0], yaml.ScalarNode))
    return {key.value: value for key, value in named if re.fullmatch(r"[\w.-]{1,128}", key.value, re.ASCII)}


_TAG = Rule(
    names=r"tags\.(nosync|nofailover|nostream)",
    values=ON,
    effect="gives this node a special role, but Acked gives the same file to every node",
    advice="Pass the file of a node without this tag, and count only such nodes in --nodes",
    replicas=True,
)
_RULES = {
    "memory": replace(configuration.DIALECT.rules["memory"], names=r"postgresql\.data_dir"),
    **{
        key: configuration.DIALECT.rules[key]
        for key in ("own-replication", "other-copies", "other-tables", "target", "logical-failover")
    },
    "tag": _TAG,
    "priority": replace(_TAG, names=r"tags\.(failover|sync)_priority", values="0+|-[0-9]+"),
    "cascade": replace(_TAG, names=r"tags\.replicatefrom", values="(?!false$).+"),
    "standby-cluster": Rule(
        names=r"patroni\.standby_cluster",
        effect="makes a standby cluster, which does not accept writes",
        advice="Pass the files of the primary cluster instead",
    ),
    "citus": Rule(
        names=r"local\.citus",
        effect="makes a Citus cluster, which Acked does not run",
        advice="Remove the section and set synchronous_mode explicitly to test one group without Citus",
    ),
    "pause": Rule(
        names=r"patroni\.pause",
        values=ON,
        effect="prevents Patroni from failing over and from fencing",
        advice="Remove the line to test the cluster as it runs after `patronictl resume`",
    ),
    "misplaced": Rule(
        names=rf"((local|bootstrap|postgresql)\.)?({'|'.join(_TAKEN)})",
        effect="has no effect in this section. Patroni reads it from the top level of its dynamic configuration",
        only_warns=True,
    ),
    "misplaced-parameter": Rule(
        names=rf"(local|bootstrap|patroni|postgresql)\.(fsync|synchronous_commit|{NAMES}|parameters)"
        r"|local\.dcs|bootstrap\.postgresql",
        effect="has no effect here. Patroni reads only bootstrap.dcs and postgresql.parameters",
        only_warns=True,
    ),
    "not-copied": Rule(
        names=r"postgresql\.parameters_(primary|replica)|patroni\.synchronous_cross_site",
        effect="can change which copies a commit waits for. Acked ran without it",
    ),
    "include": Rule(
        names="include(_dir|_if_exists)?",
        effect="names more parameters, which Acked reads only if you pass their files with --config",
    ),
    "hook": Rule(
        names=r"postgresql\.(callbacks|pre_promote|before_stop)|bootstrap\.post_(init|bootstrap)",
        effect="runs a script that can change settings or failovers. Acked ran without it",
    ),
    "rejoining": Rule(
        names=r"postgresql\.(use_pg_rewind|remove_data_directory_on_(rewind_failure|diverged_timelines))",
        values=OFF,
        effect="is off, so a node may be unable to rejoin after a failover. Acked ran with it on",
        replicas=True,
    ),
    "watchdog": Rule(
        names=r"watchdog\.mode",
        values="required|automatic",
        effect="uses a watchdog, which fences a former primary. Acked ran without one",
        replicas=True,
    ),
    "other-store": Rule(
        names=r"local\.(consul|zookeeper|exhibitor|kubernetes|raft)",
        effect="selects the store that holds the leader lock. Acked ran with etcd",
        replicas=True,
    ),
    "cloning": Rule(
        names=r"postgresql\.create_replica_methods?",
        # Debian's method pg_clonecluster is a wrapper around pg_basebackup.
        values=r"(?!\[?((basebackup|pg_clonecluster),?)+\]?$).+",
        effect="selects how a standby is rebuilt. Acked ran with pg_basebackup",
        replicas=True,
    ),
    "delay": Rule(
        names=r"recovery_conf\.recovery_min_apply_delay",
        values="0*[1-9].*",
        effect="delays a standby's replay, and its reconnection after a restart. Acked's standbys ran without it",
        replicas=True,
    ),
    "remainder": remainder_rule(r"patroni\.(?!pause$).*|postgresql\.rewind"),
}

DIALECT = replace(
    configuration.DIALECT,
    durable={
        **configuration.DIALECT.durable,
        **{_OWN + name: "" for name in _TAKEN},
        **dict.fromkeys(_FOR_SERVER, ""),
    },
    texts={
        **configuration.DIALECT.texts,
        **_FOR_SERVER,
        r"patroni\..*": "-?[0-9]{1,18}|on|off|yes|no|true|false|quorum",
    },
    left_out=f"{configuration.DIALECT.left_out}|archive_.*",  # Acked restores no cluster of Patroni
    rules=_RULES,
    unchecked=f"{configuration.DIALECT.unchecked}|{_RULES['include'].names}",
)


def check_unknown(files: Configuration, unknown: Mapping[str, str]) -> list[str]:
    """Return a warning for each unknown parameter in a YAML file, because Patroni drops such a parameter.

    `unknown` maps names to origins. Raises UsageError for those in the files that PostgreSQL reads itself.
    """
    yaml_names = {Path(file).name for file in files.files if not file.endswith(".conf")}
    dropped = [name for name, origin in unknown.items() if Path(origin.rpartition(":")[0]).name in yaml_names]
    unknown_options.refuse(DIALECT, {name: origin for name, origin in unknown.items() if name not in dropped})
    return [
        f"{unknown[name]}: {name} was ignored, because Acked's PostgreSQL has no such parameter."
        for name in dropped
        if name != "wal_keep_segments"  # Patroni converts it to wal_keep_size
    ]


def own_settings(
    config: SystemConfig, given: Mapping[str, Any], k: int | None, parameters: Mapping[str, Any]
) -> dict[str, tuple[Any, str]]:
    """Return the value and origin of each of Patroni's own settings. Raises SettingError.

    Unless the user gave a file, `synchronous_mode` is derived from the scenario's replication mode. It stays off
    if `parameters` contains `synchronous_standby_names`.
    """
    own: dict[str, tuple[Any, str]] = {
        name: (value, "Patroni's default") for name, value in _DEFAULTS.items()
    }
    if config.configuration:
        lines = (line for line in config.configuration.taken if line.name.startswith(_OWN))
        own |= {line.name.removeprefix(_OWN): (line.value, line.origin) for line in lines}
    else:
        chooses = config.mode is not Mode.ASYNC and NAMES not in parameters
        presets = {**_PRESETS, "synchronous_mode": chooses, "synchronous_node_count": k or 1}
        own |= {name: (value, "Acked's preset") for name, value in presets.items()}
    own |= {name: (value, "the scenario") for name, value in given.items()}
    if "postgresql" in own:
        raise SettingError("patroni", "put PostgreSQL's parameters into settings.parameters")
    return {name: (_convert_value(name, value, origin), origin) for name, (value, origin) in own.items()}


def server_settings(config: SystemConfig) -> dict[str, bool | int]:
    """Return what the user's files set in Patroni's section `postgresql`, apart from the parameters."""
    lines = config.configuration.taken if config.configuration else ()
    return {
        line.name.removeprefix("postgresql."): is_on(line.value)
        if line.name == _USE_SLOTS
        else int(str(line.value))
        for line in lines
        if line.name in _FOR_SERVER
    }


def _convert_value(name: str, value: Any, origin: str) -> Any:
    if isinstance(_DEFAULTS.get(name), bool):
        return "quorum" if str(value).lower() == "quorum" else is_on(value)
    if name in _TAKEN and not re.fullmatch(r"-?[0-9]+", str(value)):
        raise SettingError("patroni", f"{name} must be a whole number ({origin})")
    return int(value) if name in _TAKEN else value


def for_postgresql(config: SystemConfig, *, chooses: bool) -> SystemConfig:
    """Return the configuration that Patroni passes to PostgreSQL.

    `chooses` means that Patroni picks the synchronous standbys, and ignores `synchronous_standby_names` in the
    files. In that case, SettingError is raised if ALTER SYSTEM has set this parameter.
    """
    files = config.configuration
    if not files:
        return config
    for line in files.taken:
        if chooses and line.name == NAMES and ".auto.conf:" in line.origin:
            advice = f"Run ALTER SYSTEM RESET {NAMES}, and copy the file again"
            raise SettingError(
                "config", f"{line.origin}: {NAMES} overrides the standbys that Patroni chooses. {advice}"
            )
    taken = (line for line in files.taken if _is_passed_on(line) and not (chooses and line.name == NAMES))
    overridden = {_OWN + str(name) for name in config.settings.get("patroni", ())}
    watched = (line for line in files.watched if line.name not in overridden)
    return replace(config, configuration=replace(files, taken=tuple(taken), watched=tuple(watched)))


def _is_passed_on(line: ConfigLine) -> bool:
    """Return whether Patroni passes a line to PostgreSQL. Patroni overrides values that prevent replication."""
    too_low = {"wal_level": ("minimal",), SENDERS: ("0", "1", "2")}.get(line.name, ())
    is_patronis = line.name.startswith(_OWN) or line.name in _FOR_SERVER
    return not is_patronis and str(line.value).lower() not in too_low


def risks(own: Mapping[str, Any], values: Mapping[str, str], *, alone: bool) -> Iterator[Risk]:
    """Yield the risks of a configuration. `own` has Patroni's settings, and `values` has PostgreSQL's parameters.

    `alone` means that the cluster has one node. The risks and fixes that involve a standby then do not apply.
    """
    yield from configuration.commit_risks(values)
    strict = {f"{_OWN}synchronous_mode_strict": True}
    if not alone and not own["synchronous_mode"] and not own["check_timeline"]:
        yield Risk(
            setting=f"{_OWN}check_timeline",
            effect="If a former primary is the first to restart after an outage, it becomes the leader without "
            "its successor's commits. It reuses the successor's timeline number, so the other nodes may never "
            "follow it.",
            faults=(FaultPattern.STALE_PRIMARY,),
            log="is ahead of the WAL flush position|WAL segment .* has already been removed",
            routine=True,
            fix={f"{_OWN}check_timeline": True},
            source=f"{_MANUAL}#asynchronous-mode-durability",
        )
    if not alone and not own["synchronous_mode"]:
        yield Risk(
            setting=f"{_OWN}synchronous_mode",
            effect="Patroni may promote a standby that lacks commits.",
            faults=(FaultPattern.FAILOVER,),
            log="promoted self to leader",
            routine=True,
            fix={f"{_OWN}synchronous_mode": True, **strict},
            source=f"{_MANUAL}#asynchronous-mode-durability",
        )
    elif not alone and not own["synchronous_mode_strict"]:
        yield Risk(
            setting=f"{_OWN}synchronous_mode_strict",
            effect=(
                "If no standby is available, Patroni turns synchronous replication off, "
                "and the primary continues alone."
            ),
            faults=(FaultPattern.FAILOVER,),
            log='"synchronous_standby_names" removed',
            routine=True,
            fix=strict,
            source=f"{_MANUAL}#synchronous-mode",
        )
    yield Risk(
        effect="A bug in Patroni 3.0.2 and older lets a former leader take the leader lock from its successor.",
        log="of the primary is behind recovery timeline",
        source="https://github.com/patroni/patroni/pull/2689",
    )
    if own["synchronous_mode"] or values[NAMES]:
        yield from configuration.OPERATIONAL_RISKS
    yield Risk(
        effect="Acked did not see the live configuration in Patroni's DCS, which replaces bootstrap.dcs. "
        "Save the output of `patronictl show-config` as a .yml file, and pass that file as well."
    )
    yield Risk(
        effect="Acked ran Patroni with an etcd member on each node and with pg_rewind, but without a watchdog, "
        "your tags and your environment variables. It sees postgresql.base.conf only if you pass that file."
    )
    yield configuration.UNSEEN_SETTINGS_RISK
