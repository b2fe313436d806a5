"""Tests a system that a YAML file describes instead of a Python adapter (docs/how-to/write-a-yaml-adapter.md).

The file gives a node's start command, the ports, the timeouts and the system's guarantees (its contract). For
everything else, such as reads, writes and status, Acked sends requests to a client program that the user provides.
Each request lists the servers, so the program needs no state and can be restarted.

Commands can contain placeholders such as `{address}`. `{{` is a literal brace, and `${NAME}` is left unchanged.
`{primary}` is the address of the node that Acked last promoted, or that was the primary at the last change of
members. `program_operations.py` describes the commands for backups and for changes of members.

The fault `pin-clients` keeps some clients on one node, which is then *pinned*. The adapter must not reconfigure a
pinned node, so a pinned former primary restarts as a primary unless its disk was erased.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta
from msgspec.structs import asdict, replace

from harness import api
from harness.api.servers import output_of, password_variable, until
from nodes.systems.program_operations import (
    ProgramWithEpochs,
    SystemWithCommands,
    WithBackups,
    WithMembership,
)

_REJOIN_S = 20.0
_LONGEST_REPAIR = 1000
_PLACEHOLDER = re.compile(r"\{\{|(?<!\$)\{([\w.-]+)\}")
_SETTING = re.compile(r"\{(settings\.[\w.-]+)\}")
_Seconds = Annotated[float, Meta(ge=0, le=1e9)]
_Value = str | bool | int | float
_VERSION = "settings.version"

_COMMAND_PAIRS = {
    WithBackups: ("take_backup", "restore_backup"),
    WithMembership: ("remove_member", "add_member"),
}
"""For each class that adds an optional interface, the two commands that it needs."""


class _Options(api.Options, frozen=True, kw_only=True):
    start: Annotated[list[str | int], Meta(min_length=1, description="the command that starts a node")]
    client: Annotated[
        list[str | int], Meta(min_length=1, description="the command that starts the client program")
    ]
    modes: Annotated[list[str], Meta(min_length=1, description="the supported replication modes")]
    ports: Annotated[dict[str, Any], Meta(description="all TCP ports of a node, by name")]
    timeouts: Annotated[
        dict[str, _Seconds],
        Meta(description="each timeout that affects failover or acknowledgements, in seconds, by name"),
    ]
    contract: Annotated[dict[str, Any], Meta(description="what the system guarantees beyond its mode")]
    protected_ports: Annotated[
        Sequence[str],
        Meta(description="the ports that require the password in `ACKED_SERVER_PASSWORD`, if Acked sets it"),
    ] = ()
    requests: Annotated[
        Sequence[str], Meta(description="the optional requests that the client program answers")
    ] = ()
    repair: Annotated[
        Sequence[str | int],
        Meta(
            description="a command that runs before each restart, prints what it repaired, and exits with 0"
        ),
    ] = ()
    take_backup: Annotated[
        Sequence[str | int], Meta(description="a command that backs up a running node to the path `{backup}`")
    ] = ()
    restore_backup: Annotated[
        Sequence[str | int],
        Meta(
            description="a command that creates `{directory}` from `{backup}`, and runs on every erased node"
        ),
    ] = ()
    remove_member: Annotated[
        Sequence[str | int],
        Meta(description="a command that runs on the primary, and removes `{target.node}` if it is a member"),
    ] = ()
    add_member: Annotated[
        Sequence[str | int],
        Meta(
            description="a command that runs on the primary, and adds `{target.node}` unless it is a member"
        ),
    ] = ()
    upgrade_to: Annotated[
        str, Meta(description="the value of your setting `version` for the nodes that Acked has upgraded")
    ] = ""
    member: Annotated[str, Meta(description="the template for each node in `{members}`")] = "{host}"
    name: Annotated[str, Meta(min_length=1, description="the system's name in reports")] = "program"
    disk_mb: Annotated[int, Meta(ge=32, le=8192, description="the size of a node's disk")] = (
        api.System.disk_mb
    )
    key_bytes: Annotated[
        int,
        Meta(ge=0, le=1 << 20, description="the length to which the storage scenarios may pad keys"),
    ] = 0
    intended_exits: Annotated[
        Sequence[str],
        Meta(description="regular expressions for the errors with which the server exits by design"),
    ] = ()
    corruption_messages: Annotated[
        Sequence[str],
        Meta(description="regular expressions for the log lines in which the server reports corrupt files"),
    ] = ()
    settings: Annotated[Mapping[str, _Value], Meta(description="your own settings, with their defaults")] = {}
    thresholds: Annotated[
        Mapping[str, Any],
        Meta(
            description="values of your settings below `low`, `middle` and `high`, and the flags "
            "`sends_snapshots` and `truncates_log`"
        ),
    ] = {}
    background_work: Annotated[
        Mapping[str, str],
        Meta(
            description="for each kind of background work, a regular expression for the line that completes it"
        ),
    ] = {}
    probe_settings: Annotated[
        Mapping[str, _Value],
        Meta(description="values for the probe that set any client timeout to ten seconds"),
    ] = {}
    directory: Annotated[str, Meta(description="the base of `./` paths, relative to this YAML file")] = "."


class _Thresholds(api.Options, frozen=True):
    """The `thresholds` section of the YAML file."""

    low: Mapping[str, _Value] = {}
    middle: Mapping[str, _Value] = {}
    high: Mapping[str, _Value] = {}
    sends_snapshots: bool = False
    truncates_log: bool = False


class _Guarantees(api.Options, frozen=True):
    """The `contract` section of the YAML file."""

    failover: Literal["automatic", "manual"]
    k: Annotated[int, Meta(ge=1, le=99)] = 1
    election_terms: bool | None = None
    epochs_survive_restart: bool = True
    lossy_switchover: bool = False
    any_majority: bool = False
    client_replicates: bool = False
    degrades: bool = False
    visibility: api.Visibility = api.Visibility.ON_ACK
    flushed_survives_restart: bool = False
    stale_reads: bool = False
    eager_replicas: bool = False
    eager_peek: bool = False
    forbids_duplicates: bool = False
    tolerates_damage: bool = True
    tolerates_erasure: bool = True
    reconnect_s: _Seconds | None = 0.0
    apply_delay_s: _Seconds = 0.0
    isolation: Literal[
        "strict-serializable", "serializable", "snapshot-isolation", "repeatable-read", "read-committed"
    ] = "strict-serializable"


class _PeerGuarantees(api.Options, frozen=True):
    """The `contract` section for a system without a primary."""

    copies: Annotated[int, Meta(ge=1, le=99)]
    on_disk: bool
    kill_destroys_replica_copy: bool = False
    client_replicates: bool = False
    forbids_duplicates: bool = False
    partial_reads: bool = False
    tolerates_damage: bool = True
    tolerates_erasure: bool = True


class ProgramSystem(SystemWithCommands):
    """Your own server, driven by a client program in any language. Select it with `--system FILE.yaml`."""

    modes: Collection[api.Mode] = tuple(api.Mode)  # `__init__` replaces this with the modes in the file
    _optional_requests: Sequence[str] = ("rejoin", "promote", "compare", "version", "stop", "switch_over")

    def __new__(cls, config: api.SystemConfig) -> ProgramSystem:
        """Return an adapter with the optional interfaces that the file's requests and commands ask for."""
        options = _read_options(config.settings)
        mixins: list[type] = [_WithUpgrade] if options.upgrade_to else []
        with_commands = _mixins_for_commands(options)
        if "copies" in options.contract:
            return super().__new__(_combine(*mixins, _WithoutPrimary))
        mixins += [mixin for request, mixin in _MIXINS.items() if request in options.requests]
        return super().__new__(_combine(*mixins, cls, *with_commands))

    def __init__(self, config: api.SystemConfig) -> None:
        options = _read_options(config.settings)
        self._options = options
        _refuse_unknown("modes", options.modes, *api.Mode)
        _refuse_unknown("requests", options.requests, *self._optional_requests)
        _refuse_unknown("protected_ports", options.protected_ports, *options.ports)
        self.name = options.name
        self.modes = tuple(map(api.Mode, options.modes))
        self.disk_mb = options.disk_mb
        self.key_bytes = options.key_bytes
        self.intended_exits = options.intended_exits
        self.corruption_messages = options.corruption_messages
        self.background_work = _background_work(options)
        self.traits = _traits(options)
        self._settings = {f"settings.{name}": _spell(value) for name, value in options.settings.items()}
        super().__init__(config)
        self.ports = api.PortOptions().chosen_ports(**options.ports)
        self.timeouts = tuple(api.Timeout(name, seconds) for name, seconds in options.timeouts.items())
        self._upgraded: set[str] = set()
        self._commands = self._read_commands()
        self._program = ProgramWithEpochs([self._client_argument(str(word)) for word in options.client])
        self._password = ""
        self._environment = {}
        self._formed = False
        self._last_error = ""
        self._primary = config.nodes[0]
        self._replaced: set[str] = set()
        """The former primaries that a promotion has replaced, and that have not restarted as replicas since."""

    def contract(self) -> api.Contract:
        given = _read_section("contract", _Guarantees, self._options.contract)
        contract = api.contract_for(
            self.config.mode,
            self.config.nodes,
            k=given.k,
            degrades=given.degrades,
            any_majority=given.any_majority,
            lossy_switchover=given.lossy_switchover,
            visibility=given.visibility,
            failover=api.Failover(given.failover),
        )
        if contract.copies.count > len(contract.nodes):
            raise api.SettingError(
                "contract.k", f"k must be less than the number of nodes, {len(contract.nodes)}"
            )
        if given.election_terms is not None:
            contract = contract.with_failover(election_terms=given.election_terms)
        contract = contract.with_failover(epochs_survive_restart=given.epochs_survive_restart)
        contract = contract.with_copies(client_replicates=given.client_replicates)
        contract = contract.with_storage(
            tolerates_damage=given.tolerates_damage,
            tolerates_erasure=given.tolerates_erasure,
            flushed_survives_restart=given.flushed_survives_restart,
        )
        return contract.with_failover(reconnect_s=given.reconnect_s).with_reads(
            stale_reads=given.stale_reads,
            replicas_show_pending_writes=given.eager_replicas,
            peek_shows_pending_writes=given.eager_peek,
            apply_delay_s=given.apply_delay_s,
            isolation=given.isolation,
            forbids_duplicates=given.forbids_duplicates,
        )

    def require_password(self, password: str) -> Collection[str]:
        if self._options.protected_ports:
            self._password = password
            self._environment = password_variable(password)
        return self._options.protected_ports

    async def setup(self, cluster: api.Cluster) -> None:
        """Start the client program, and copy the files named in the nodes' commands to each remote machine."""
        await self._program.start()
        for machine in cluster.machines.values():
            for word in self._words_on(machine):
                if (copy := self._path(word, machine)) != self._path(word):
                    await machine.put(Path(self._path(word)), copy)
                    await output_of(machine, "chmod", "u+x", copy)

    async def start(self, machine: api.Machine) -> None:
        """Start the server. Before a restart, the optional `rejoin` request can supply extra arguments."""
        directory = self._placeholders_of(machine)["directory"]
        blank = not await machine.exists(directory)
        stale = self._is_pinned(machine.name) and machine.name in self._replaced and not blank
        if not stale:
            self._replaced.discard(machine.name)
        primary = machine if stale else self.machines[self._primary]
        argv = self._command("start", machine, primary=primary.address)
        if self._formed and not stale and "rejoin" in self._options.requests:
            more = await self._ask_until_success(
                "rejoin", machine.name, list[str] | None, _REJOIN_S, blank=blank
            )
            argv += more or ()
        if blank:
            await output_of(machine, "mkdir", "-m", "700", directory)
            await machine.flush(machine.directory)
        elif self._formed and self._options.repair:
            await self._repair(machine, primary)
        await machine.start("server", argv, env=self._environment)

    async def form(self) -> None:
        await self._ask_until_success("form", self.config.nodes[0], Any, None)
        self._formed = True

    async def status(self, node: str) -> api.NodeStatus:
        if self._last_error and not self._formed:  # Acked shows this error if the cluster does not start
            raise api.NodeError(f"`form` still fails: {self._last_error}")
        status: api.NodeStatus = await self._ask("status", node, _Status)
        return replace(status, epoch=self._program.convert_epoch(status.epoch))

    def client(self, node: str) -> api.Client:
        return self._program.client(partial(self._server, node))

    async def disconnect(self) -> None:
        await self._program.stop()

    async def stop(self, node: str) -> None:
        if "stop" in self._options.requests:
            await self._ask("stop", node, Any)
        else:
            await super().stop(node)

    async def version(self, node: str) -> Any:
        return await self._ask("version", node, str) if "version" in self._options.requests else ""

    def _read_commands(self) -> dict[str, list[str]]:
        """Return the commands that run on the nodes, by field. Raises SettingError for an unknown placeholder."""
        of_node = self._values(self.config.nodes[0], "", "")
        _refuse_unknown("member", _placeholders(self._options.member), *of_node)
        further: dict[str, Sequence[str]] = {
            "start": (),
            "repair": (),
            **dict.fromkeys(_COMMAND_PAIRS[WithBackups], ("backup",)),
            **dict.fromkeys(_COMMAND_PAIRS[WithMembership], tuple(_as_target(of_node))),
        }
        commands = {field: list(map(str, getattr(self._options, field))) for field in further}
        for field, argv in commands.items():
            used = list(_placeholders(" ".join(argv)))
            _refuse_unknown(field, used, *of_node, "members", "primary", *further[field])
            if argv and further[field] and set(used).isdisjoint(further[field]):
                raise api.SettingError(
                    field, f"{field} must contain a placeholder such as {{{further[field][0]}}}"
                )
        return commands

    def _command(self, field: str, machine: api.Machine, **more: str) -> list[str]:
        values = self._placeholders_of(machine) | more
        return [self._path(_fill(word, values), machine) for word in self._commands[field]]

    def _target(self, node: str) -> dict[str, str]:
        machine = self.machines[node]
        return _as_target(self._values(node, machine.address, machine.directory))

    def _words_on(self, machine: api.Machine) -> set[str]:
        """Return the arguments that a machine's commands have before and after an upgrade, if they are known."""
        own = self._placeholders_of(machine)
        versions = [own, own | {_VERSION: self._options.upgrade_to}] if self._options.upgrade_to else [own]
        words = (word for argv in self._commands.values() for word in argv)
        known = [word for word in words if own.keys() >= set(_placeholders(word))]
        return {_fill(word, values) for word in known for values in versions}

    def _client_argument(self, word: str) -> str:
        """Fill in the settings. Other braces are left unchanged, because the argument may be a script."""
        _refuse_unknown("client", _SETTING.findall(word), *self._settings)
        return self._path(_SETTING.sub(lambda match: self._settings[match[1]], word))

    def _is_pinned(self, node: str) -> bool:
        return isinstance(self, api.ManualFailover) and node in self.pinned

    async def _repair(self, machine: api.Machine, primary: api.Machine) -> None:
        output = await output_of(machine, *self._command("repair", machine, primary=primary.address))
        if what := " ".join(output.decode(errors="replace").split()):
            self.report_repair(machine.name, what[:_LONGEST_REPAIR])

    async def _ask(self, f: str, node: str, answer: Any, **more: Any) -> Any:
        """Send the request `f` about `node` to the client program, and convert its value to the type `answer`.

        A refused promotion or switchover raises OperationFailed. Any other refused request raises NodeError.
        """
        servers = {"server": self._server(node), "servers": list(map(self._server, self.machines))}
        try:
            reply = await self._program.request({"f": f, **servers, **more})
            return msgspec.convert(reply.value, answer)
        except msgspec.ValidationError as error:
            raise api.UsageError(
                f"{self._options.client[0]} answered `{f}` with a wrong value: {error}"
            ) from error
        except api.OperationFailed as error:
            if f in ("promote", "switch_over"):
                raise
            raise api.NodeError(f"{node}: {error}") from error

    async def _ask_until_success(
        self, f: str, node: str, answer: Any, timeout_s: float | None, **more: Any
    ) -> Any:
        async def attempt() -> list[Any]:
            try:
                # `until` retries after a false value, such as None, so the answer is wrapped in a list.
                return [await self._ask(f, node, answer, **more)]
            except api.NodeError as error:
                self._last_error = str(error)
                raise

        return (await until(f"`{f}` of {node} to succeed", attempt, timeout_s=timeout_s))[0]

    def _server(self, node: str) -> Mapping[str, Any]:
        address = self.machines[node].address
        server = {"node": node, "address": address, "host": _host(address), "ports": self.ports}
        return server | {"password": self._password} if self._password else server

    def _placeholders_of(self, machine: api.Machine) -> dict[str, str]:
        values = {
            node: self._values(node, peer.address, peer.directory) for node, peer in self.machines.items()
        }
        members = ",".join(_fill(self._options.member, fields) for fields in values.values())
        return values[machine.name] | {"members": members, "primary": self.machines[self._primary].address}

    def _values(self, node: str, address: str, directory: str) -> dict[str, str]:
        upgraded = {_VERSION: self._options.upgrade_to} if node in self._upgraded else {}
        return {
            "node": node,
            "number": str(self.config.nodes.index(node) + 1),
            "address": address,
            "host": _host(address),
            "directory": f"{directory}/data",
            "mode": self.config.mode,
            **{f"ports.{name}": str(port) for name, port in self.ports.items()},
            **self._settings,
            **upgraded,
        }

    def _path(self, word: str, machine: api.Machine | None = None) -> str:
        """Resolve a `./` or `../` path on `machine` (default: this host). Return any other argument unchanged."""
        if not word.startswith(("./", "../")):
            return word
        if isinstance(machine, api.OwnFiles):
            return f"{machine.software}/{word.replace('../', '__/')}"
        return str(Path(self._options.directory, word).absolute())


class _WithoutPrimary(ProgramSystem, api.LeaderlessSystem):
    _optional_requests = ("status", "rejoin", "version", "stop")

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        self._guarantees = _read_section("contract", _PeerGuarantees, self._options.contract)
        self.copies = self._guarantees.copies
        self.on_disk = self._guarantees.on_disk

    def contract(self) -> api.Contract:
        given = self._guarantees
        contract = api.LeaderlessSystem.contract(self).with_reads(
            forbids_duplicates=given.forbids_duplicates, partial_reads=given.partial_reads
        )
        contract = contract.with_copies(
            client_replicates=given.client_replicates,
            kill_destroys_replica_copy=given.kill_destroys_replica_copy,
        )
        return contract.with_storage(
            tolerates_damage=given.tolerates_damage, tolerates_erasure=given.tolerates_erasure
        )

    async def status(self, node: str) -> api.NodeStatus:
        if "status" in self._options.requests:
            return await super().status(node)
        return await api.LeaderlessSystem.status(self, node)


class _WithPromote(ProgramSystem, api.ManualFailover):
    async def promote(self, node: str, *, force: bool = False) -> None:
        await self._ask("promote", node, Any, force=force)
        self._replaced.add(self._primary)
        self._primary = node


class _WithCompare(ProgramSystem, api.LogComparison):
    async def compare(self, one: str, other: str) -> Any:
        return await self._ask("compare", one, int | None, other=self._server(other))


class _WithSwitchover(ProgramSystem, api.Switchover):
    switchover_by = "the client program"

    async def switch_over(self, node: str) -> None:
        await self._ask("switch_over", node, Any)
        self._primary = node


class _WithUpgrade(ProgramSystem, api.Maintenance):
    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        if _VERSION not in _placeholders(" ".join(self._commands["start"])):
            raise api.SettingError(
                "upgrade_to", f"upgrade_to needs the placeholder {{{_VERSION}}} in `start`"
            )
        if "version" not in self._options.requests:
            raise api.SettingError(
                "upgrade_to", "upgrade_to needs `version` in `requests`, to confirm an upgrade"
            )
        if self._options.upgrade_to == self._settings[_VERSION]:
            raise api.SettingError(
                "upgrade_to", f"the nodes already start with version {self._options.upgrade_to}"
            )

    def upgrades(self) -> bool:
        return True

    async def upgrade(self, node: str) -> str:
        self._upgraded.add(node)
        return self._options.upgrade_to


_MIXINS = {"promote": _WithPromote, "compare": _WithCompare, "switch_over": _WithSwitchover}
"""The class that adds an optional interface, for each request that needs one."""


@cache
def _combine(*bases: type) -> type:
    return type("ProgramSystem", bases, {"__module__": __name__})


class _Status(api.NodeStatus, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A `NodeStatus` that rejects unknown fields, so that a misspelled offset is not silently ignored."""


def _read_options(given: Mapping[str, Any]) -> _Options:
    """Read the file's fields. A scenario's values for the file's own `settings` arrive among them."""
    declared = dict(given).get("settings")  # an `OptionSurvey` would record its own `get`
    if not isinstance(declared, dict):
        return _Options.read(given)
    for name in declared:
        if name in _Options.__struct_fields__:
            raise api.SettingError(f"settings.{name}", "a field of this file has that name; choose another")
    fields = {name: value for name, value in given.items() if name not in declared}
    for name in fields:
        if name not in _Options.__struct_fields__:
            raise api.SettingError(name, f"unknown option {name!r}", (*declared, *_Options.__struct_fields__))
    chosen = {name: given.get(name, default) for name, default in declared.items()}
    return _Options.read(fields | {"settings": chosen})


def _mixins_for_commands(options: _Options) -> list[type]:
    """Return the classes whose commands the file has. Raises SettingError if it has only one of a pair."""
    mixins: list[type] = []
    for mixin, fields in _COMMAND_PAIRS.items():
        given = [field for field in fields if getattr(options, field)]
        if not given:
            continue
        if "copies" in options.contract:
            raise api.SettingError(given[0], f"{given[0]} needs a system with a primary")
        if missing := [field for field in fields if field not in given]:
            raise api.SettingError(given[0], f"{given[0]} needs the command {missing[0]} as well")
        mixins.append(mixin)
    return mixins


def _as_target(values: Mapping[str, str]) -> dict[str, str]:
    return {f"target.{name}": values[name] for name in ("node", "number", "address", "host")}


def _traits(options: _Options) -> api.Traits:
    levels = _read_section("thresholds", _Thresholds, options.thresholds)
    thresholds = api.Thresholds(**asdict(levels))
    for level in api.Level:
        _refuse_unknown(f"thresholds.{level}", thresholds.at(level), *options.settings)
    _refuse_unknown("probe_settings", options.probe_settings, *options.settings)
    return api.Traits(thresholds=thresholds, probe_settings=options.probe_settings)


def _background_work(options: _Options) -> Mapping[api.BackgroundWork, str]:
    kinds = {kind.name.lower(): kind for kind in api.BackgroundWork}
    _refuse_unknown("background_work", options.background_work, *kinds)
    return {kinds[name]: message for name, message in options.background_work.items()}


def _read_section[Section: api.Options](
    field: str, section: type[Section], given: Mapping[str, Any]
) -> Section:
    try:
        return section.read(given)
    except api.SettingError as error:
        raise api.SettingError(f"{field}.{error.field}", str(error), error.allowed) from error


def _spell(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def _host(address: str) -> str:
    return f"[{address}]" if ":" in address else address


def _placeholders(text: str) -> Iterator[str]:
    return filter(None, _PLACEHOLDER.findall(text))


def _fill(text: str, values: Mapping[str, str]) -> str:
    return _PLACEHOLDER.sub(lambda match: values[match[1]] if match[1] else "{", text)


def _refuse_unknown(field: str, given: Iterable[str], *allowed: str) -> None:
    for name in given:
        if name not in allowed:
            raise api.SettingError(field, f"{name!r} is not known; allowed: {', '.join(allowed)}")
