"""Reads a user's configuration files, and merges them with Acked's own values and a scenario's `parameters`.

No server ever runs on the user's file. A `Dialect` says which options are harmless, and the adapter writes those
into a file of its own. Of all other options only the names are kept. Where leaving an option out would
change the answer, a `Rule` refuses the file or warns beside the verdict.
"""

import os
import re
import stat
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from harness.api import (
    ConfigLine,
    Configuration,
    Deployment,
    Fix,
    ServerSetting,
    SettingError,
    SystemConfig,
    UsageError,
)
from harness.api.servers import ServerOptions, check_parameter

MOST_BYTES = 1 << 20
MOST_FILES = 200

LEFT_ALONE = (
    *("primary-isolated", "replicas-down", "replicas-stopped"),
    *("primary-paused", "logs-diverge", "stale-node-returns"),
)
"""The failures in which a primary gets writes without any replica, and loses its role."""
FAILOVERS = ("primary-destroyed", *LEFT_ALONE, "replica-lags", "flush-pending", "replica-rebuilt")
"""The failures in which a replica replaces the primary without a switchover."""
POWER_CUTS = ("all-lose-power", "flush-fails")
"""The failures in which the primary returns without what it had not flushed."""
RESTARTS = ("primary-restarts", "disk-fills", *POWER_CUTS)
"""The failures in which the primary returns without what it had only in its own memory."""

FLUSH_STEP = ("On every node, run in a shell, to flush what the server wrote earlier:", "sync")
"""The last step of a fix that turns flushing on."""

WORD = r"[\w.+-]{1,40}"
"""The pattern of a choice."""

ON = "on|1|y|ye|yes|t|tr|tru|true"
OFF = "off?|0|no?|f|fa|fal|fals|false"

ALONE = "Change that, or test this server alone with --nodes 1"
"""The way on from a file with which nothing replicates."""

_PLAIN = r"[+-]?\.?[0-9][0-9.]{0,24} ?[a-z]{0,3}|on|off?|y|yes|n|no|t|true|f|false"
_NEVER_PLAIN = (
    r".*(pass|secret|token|auth|ssl|tls|socket).*"
    r"|(.*[_.-])?(key|user|host|address|port|command|cmd|path|directory)|.*(dir|file|name)"
)
"""The names of texts and addresses, whose values may look like numbers: `requirepass 1234`."""


class Include(Struct, frozen=True):
    """A line that includes other files. With a `pattern`, `path` is the directory of those files."""

    path: Path
    origin: str
    pattern: str = ""
    optional: bool = False


class Rule(Struct, frozen=True, kw_only=True):
    """Something that Acked can't reproduce: an option with one of these `names` and `values`, which are patterns.

    With a `way_on` Acked refuses the file, and otherwise it warns. Both messages continue the option's name with
    the `effect`. A rule about `replicas` ignores a single node. The last line of an option decides, unless the
    option `repeats`. The rule lapses if the file gives one of the options `unless` a value that meets no rule.
    An option that no rule names must be on for that.
    """

    names: str
    values: str = ".+"
    effect: str
    way_on: str = ""
    replicas: bool = False
    repeats: bool = False
    unless: tuple[str, ...] = ()


def place_rules(*, directories: str, address: str) -> dict[str, Rule]:
    """Return the rules for the options that say where a server keeps its data, and where it listens."""
    return {
        "memory": Rule(
            names=directories,
            values="/(dev/shm|(var/)?run(?!/media))(/.*)?",
            effect="is in memory, so no flush reaches a disk",
            way_on="Name a directory on a disk",
        ),
        "loopback": Rule(
            names=address,
            values=r"(-?(localhost|127\.[0-9.]+|::1)([ ,]+|$))*",
            effect="lets no replica on another host connect. Acked's nodes listened on their own addresses",
            replicas=True,
        ),
    }


class Dialect(Struct, frozen=True, kw_only=True):
    """What Acked knows of one server's options. All patterns match a whole text, and ignore case.

    An option is taken over if it is `durable`, is one of the `texts`, or has no value but a number or a boolean.
    """

    parse: Callable[[Path, str], Iterable[ConfigLine | Include]]
    """Takes a file's path and text, and yields lines with canonical names. Raises UsageError."""
    canonical: Callable[[str], str]
    """Returns the one spelling of a name."""
    durable: Mapping[str, str]
    """The options that bear on durability, with the defaults that count until a server has been asked."""
    texts: Mapping[str, str]
    """The pattern of the harmless values, by a pattern of names. A durable option is otherwise a `WORD`."""
    left_out: str
    """The pattern of the names that would break the cluster."""
    needed: Mapping[str, str]
    """What Acked needs to clone, compare and reach nodes. Only a scenario's `parameters` change it."""
    reserved: tuple[str, ...]
    """What the adapter sets for each node. A scenario's `parameters` can't change it."""
    rules: Mapping[str, Rule]
    """What Acked refuses or warns of. The first rule that fits a line applies."""
    persisted: str = ""
    """The name of the file in which the server keeps an operator's changes. It goes over all other files."""
    booleans: tuple[str, str] = ("off", "on")

    def read(self, files: Sequence[Path]) -> Configuration:
        """Implement `ConfigurableSystem.read_config`."""
        beside = self.find_persisted(files)
        files = sorted((*files, *beside), key=lambda file: file.name == self.persisted)
        return replace(self.read_in_order(files), beside=tuple(map(str, beside)))

    def find_persisted(self, files: Sequence[Path]) -> list[Path]:
        """Return the `persisted` files that lie beside these files, unless one is among them."""
        if not self.persisted or any(file.name == self.persisted for file in files):
            return []
        return list(filter(os.path.lexists, dict.fromkeys(file.parent / self.persisted for file in files)))

    def read_in_order(self, files: Sequence[Path]) -> Configuration:
        """Read exactly these files and their includes, in this order."""
        taken, others, from_host, opened = [], [], [], list[Path]()
        lines = [line for file in files for line in self._lines(file, str(file), opened, file.parent)]
        for line in lines:
            if isinstance(line, Include):
                from_host.append(line.origin)
            elif self._is_harmless(line):
                taken.append(line)
            else:
                others.append(line)
        return Configuration(
            files=tuple(map(str, files)),
            taken=tuple(taken),
            left_out={line.name: line.origin for line in others},
            loose=tuple(line.name for line in others if line.loose),
            from_host=tuple(from_host),
            watched=tuple(self._watched(line for line in lines if isinstance(line, ConfigLine))),
        )

    def _watched(self, lines: Iterable[ConfigLine]) -> Iterator[ConfigLine]:
        """Yield the lines that rules are about. A value may be a secret, so the name of its rule replaces it."""
        for line in lines:
            value = self.booleans[1] if line.value is None else line.value
            rules = {key: rule for key, rule in self.rules.items() if _matches(rule.names, line.name)}
            met = next((key for key, rule in rules.items() if _matches(rule.values, value)), None)
            excuses = is_on(value) and any(line.name in rule.unless for rule in self.rules.values())
            if met or excuses or not all(rule.repeats for rule in rules.values()):
                yield replace(line, value=met)

    def _lines(
        self, file: Path, named_at: str, opened: list[Path], home: Path
    ) -> Iterator[ConfigLine | Include]:
        """Yield the options, and each include that leads to this host's own files and not into `home`."""
        opened.append(file)
        if len(opened) > MOST_FILES:
            raise UsageError(
                f"{named_at}: more than {MOST_FILES} files are included; does one include itself?"
            )
        for line in self.parse(file, _text_of(file, named_at)):
            if isinstance(line, ConfigLine):
                yield line
                continue
            if (copy := _copy_in(home, line.path)) is None:
                yield line
            for included in _included(replace(line, path=copy or line.path)):
                yield from self._lines(included, f"{line.origin}: the included file", opened, home)

    def _is_harmless(self, line: ConfigLine) -> bool:
        """Leaving out a durable option would change the answer, so a strange value of one is refused."""
        name, value = line.name, line.value
        pattern = next((values for names, values in self.texts.items() if _matches(names, name)), None)
        if name in self.durable:
            if value is None or _matches(pattern or f"{WORD}|{_PLAIN}", value):
                return True
            raise UsageError(f"{line.origin}: {name} has a value that Acked does not understand")
        if name in self.needed or name in self.reserved or _matches(self.left_out, name):
            return False
        if pattern is None and _matches(_NEVER_PLAIN, name):
            return False
        return value is None or _matches(pattern or _PLAIN, value)


class Parameters:
    """The options of a run's servers. Raises SettingError.

    A scenario's `parameters` go over the user's files, and those over what Acked needs. Acked's `presets` count
    only without files. In `parameters`, a list repeats an option, and an empty value is a bare option.
    """

    def __init__(
        self, dialect: Dialect, config: SystemConfig, options: ServerOptions, presets: Mapping[str, str]
    ) -> None:
        self._dialect = dialect
        files = self._files = config.configuration
        own = [ConfigLine(name, value, "Acked's preset") for name, value in presets.items()]
        layers = (
            [ConfigLine(name, value, "Acked") for name, value in dialect.needed.items()],
            files.taken if files else own,
            *(self._given(str(name), value) for name, value in options.parameters.items()),
        )
        self.lines: list[ConfigLine] = []
        """What to write into the server's file, in this order."""
        for layer in layers:
            replaced = {line.name for line in layer}
            self.lines = [*(line for line in self.lines if line.name not in replaced), *layer]
        self.written = {
            each.name: dialect.booleans[1] if each.value is None else each.value for each in self.lines
        }
        """The last value of each option among the `lines`."""
        answers = files.answers if files else ()
        current = {each.name: each.value for each in answers if each.written == self.written.get(each.name)}
        self.values = {**dialect.durable, **self.written, **current}
        """What to derive a contract from: the server's answer, unless there is none or the option has changed."""
        self.met = self._rules_met(config, {dialect.canonical(str(name)) for name in options.parameters})
        """The name of the rule that applies to an option, by the option's name."""

    def cite(self, name: str) -> str:
        """Return an option's name after its file and line. An option that nobody has set gets the files' names."""
        files = self._files or Configuration(files=("the scenario",))
        own = (line for line in self.lines if line.origin != "Acked")
        origins = {**files.left_out, **{line.name: line.origin for line in (*files.watched, *own)}}
        return f"{origins.get(name, ', '.join(files.files))}: {name}"

    def refusal(self, name: str, why: str) -> SettingError:
        """Return the error for an option. `why` continues the option's name."""
        if self._files:
            return SettingError("config", f"{self.cite(name)} {why}")
        return SettingError("parameters", f"{name} {why}")

    def require_replicas(self, name: str, needed: int, replicas: int) -> None:
        """Raise SettingError if an option makes each write need more replicas than there are."""
        if needed > replicas:
            why = f"makes a write need {needed} of the replicas, but the cluster has {replicas}"
            raise self.refusal(name, f"{why}. Add --nodes {needed + 1}")

    def force(self, name: str, value: str, why: str) -> None:
        """Give the servers Acked's own value of an option. `why` completes its origin."""
        self.lines[:] = (line for line in self.lines if line.name != name)
        self.lines.append(ConfigLine(name, value, f"Acked, {why}"))
        self.written[name] = self.values[name] = value

    def deployment(self, cluster: Iterable[str], warnings: Iterable[str]) -> Deployment:
        """Complete an adapter's sentences with those that follow from the files and the rules."""
        files, rules = self._files or Configuration(files=()), self._dialect.rules
        read = (
            f"Acked also read {each}, which lies beside your file and overrides it." for each in files.beside
        )
        foreign = (
            f"{origin} includes an absolute path, so Acked read this host's files and not yours."
            for origin in files.from_host
        )
        ruled = (f"{self.cite(name)} {rules[key].effect}." for name, key in self.met.items())
        return Deployment((*cluster, *read), (*warnings, *ruled, *foreign))

    def describe(self, shown: Mapping[str, str], by_role: Collection[str] = ()) -> Sequence[ServerSetting]:
        """Implement `System.settings` with what a server has `shown`. The adapter sets the options `by_role`."""
        origins = {
            **dict.fromkeys(by_role, "Acked, by the node's role"),
            **{e.name: e.origin for e in self.lines},
        }
        return [
            ServerSetting(
                name, shown[name], origins.get(name, "the server's default"), self.written.get(name)
            )
            for name in dict.fromkeys((*self._dialect.durable, *self._dialect.needed, *by_role))
            if name in shown
        ]

    def _rules_met(self, config: SystemConfig, given: Collection[str]) -> dict[str, str]:
        """Return the rules that warn, and raise the first refusal. A `given` option meets no rule."""
        watched, met = config.configuration.watched if config.configuration else (), {}
        last = {line.name: line for line in watched}
        harmless = {name for name, line in last.items() if line.value is None}
        for line in watched:
            if not (rule := self._dialect.rules.get(line.value or "")) or line.name in given:
                continue
            in_force = (rule.repeats or line is last[line.name]) and harmless.isdisjoint(rule.unless)
            if in_force and (len(config.nodes) > 1 or not rule.replicas):
                if rule.way_on:
                    raise SettingError("config", f"{line.origin}: {line.name} {rule.effect}. {rule.way_on}")
                met[line.name] = str(line.value)
        return met

    def _given(self, spelled: str, values: object) -> list[ConfigLine]:
        dialect, lines = self._dialect, []
        name, loose = dialect.canonical(spelled), spelled.lower().startswith(("loose-", "loose_"))
        for value in values if isinstance(values, list | tuple) else [values]:
            check_parameter(name, "" if value is None else value, dialect.reserved)
            text = (
                dialect.booleans[value] if isinstance(value, bool) else None if value is None else str(value)
            )
            lines.append(ConfigLine(name, text, "the scenario", loose))
        return lines


def parameters_of(fix: Fix) -> dict[str, object]:
    """Return the server's own options among the changes of a fix."""
    return {path.partition(".")[2]: value for path, value in fix.items() if path.startswith("parameters.")}


def roles(nodes: Sequence[str], replica: str = "replica") -> str:
    """Say with which roles the nodes of a cluster begin. `replica` is the server's word."""
    if len(nodes) == 1:
        return f"Cluster: {nodes[0]} alone, without a {replica}."
    return (
        f"Cluster: the primary {nodes[0]}, and the {replica}{'s' * (len(nodes) > 2)} {', '.join(nodes[1:])}."
    )


def is_on(value: object) -> bool:
    """Return whether a value is one of the spellings of true."""
    return _matches(ON, str(value))


def _matches(pattern: str, text: str) -> bool:
    return re.fullmatch(pattern, text, re.ASCII | re.IGNORECASE) is not None


def _copy_in(home: Path, path: Path) -> Path | None:
    """Return where the user has put what a production file includes, or None. The longest end of a path wins."""
    if not path.is_absolute() or path.is_relative_to(home.absolute()):
        return path
    copies = (home.joinpath(*path.parts[first:]) for first in range(1, len(path.parts)))
    return next(filter(os.path.exists, copies), None)


def _included(line: Include) -> list[Path]:
    try:
        if line.pattern:
            return sorted(
                each
                for each in line.path.iterdir()
                if each.match(line.pattern) and not each.name.startswith(".") and not each.is_dir()
            )
        return [line.path] if not line.optional or line.path.exists() else []
    except (OSError, ValueError):
        raise UsageError(f"{line.origin}: the included files can't be listed; copy them, too") from None


def _text_of(file: Path, named_at: str) -> str:
    try:
        if not stat.S_ISREG(file.stat().st_mode):
            raise UsageError(f"{named_at} is not a regular file")
        with file.open("rb") as opened:
            data = opened.read(MOST_BYTES + 1)
    except (OSError, ValueError) as error:
        reason = os.strerror(error.errno or 0) if isinstance(error, OSError) else "its name is not valid"
        raise UsageError(f"{named_at} can't be read: {reason}") from None
    if len(data) > MOST_BYTES:
        raise UsageError(f"{named_at} has more than {MOST_BYTES:,} bytes")
    return data.decode("utf-8-sig", errors="replace").replace("\r\n", "\n")
