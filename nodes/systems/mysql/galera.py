"""The system `galera`: MariaDB Galera Cluster, with the settings that can lose writes (risks) and their fixes.

Every member can accept writes. Like a proxy, Acked sends all clients to one member, the *writer*, and reports that
node as the primary. A node's position is the sequence number of its last write set. A server that starts without a
quorum does not answer SQL queries, so Acked reads the position with `--wsrep-recover` before each start.

Galera's own terms are used as follows. A node's *view* is the set of members that it lists. A *state transfer*
copies data from a member (the donor) to a node that joins. To *bootstrap* is to start a new cluster from one node.
Acked counts the epochs itself, and starts a new one whenever it sets the writer.

A `Risk` is reported as the cause if a run with its `faults` loses writes. Acked does not test a risk that has
none.
"""

import asyncio
import contextlib
import re
import signal
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath

from msgspec.structs import replace

from harness import api
from harness.api.configuration import Deployment, FaultPattern, Fix, Procedure, Risk
from harness.api.servers import WAIT_S, endpoint
from harness.api.system import OnRepair
from harness.tasks import cancel_and_wait
from nodes.systems import known_bad, server_messages
from nodes.systems.configuration import is_on
from nodes.systems.mysql import background
from nodes.systems.mysql.client import GaleraClient
from nodes.systems.mysql.configuration import GALERA, PROVIDER_OPTIONS, REFUSAL
from nodes.systems.mysql.risks import WITHOUT_REPLICAS, flush_risks, procedure
from nodes.systems.mysql.settings import UNFLUSHED_COMMITS, BaseSettings
from nodes.systems.mysql.system import MariaDBPrograms
from nodes.systems.releases import ReleaseOptions
from nodes.systems.sql.account import COMMAND_S, DataDirectoryCache
from nodes.systems.sql.system import SqlSystem, shared_password

_PRESETS = {"wsrep_on": "1", "innodb_flush_log_at_trx_commit": "1", "innodb_lock_wait_timeout": "3"}
_TIMEOUTS = {"evs.suspect_timeout": "PT5S", "evs.inactive_timeout": "PT15S"}
_PERIOD = re.compile("P?(?:{0}D)?T?(?:{0}H)?(?:{0}M)?(?:{0}S?)?".format(r"([0-9]*\.?[0-9]+)"))
_REJOIN_S = 40.0
"""The time that a node may need to restart, rejoin the cluster and receive a state transfer."""
_MANUAL = "https://galeracluster.com/library/documentation/"
_PROVIDER_PATH = f"parameters.{PROVIDER_OPTIONS}"


class GaleraOptions(ReleaseOptions, frozen=True):
    """The `settings` section of a test scenario."""

    isolation: api.IsolationLevel = "serializable"


class GaleraSettings(BaseSettings):
    """Validated scenario settings. `provider` holds the user's `wsrep_provider_options`. Raises SettingError."""

    def __init__(self, config: api.SystemConfig, options: GaleraOptions) -> None:
        super().__init__(GALERA, config, options, _PRESETS)
        if not is_on(self.parameters.values["wsrep_on"]):
            why = "is not on, so MariaDB runs without Galera. Pass all option files, or use --system mariadb"
            raise self.parameters.refusal("wsrep_on", why)
        mode = api.Mode.SEMI_SYNC_MEMORY if config.nodes[1:] else api.Mode.ASYNC
        if config.mode is not mode and not self.files:
            raise api.SettingError(
                "mode", "galera is async on one node, and semi_sync_memory on several", (mode,)
            )
        written = self.parameters.written.get(PROVIDER_OPTIONS, "")
        self.provider: dict[str, str] = dict(re.findall(r"([\w.]+)\s*=\s*([^;\s]*)", written))
        self._no_quorum = [
            name for name in ("pc.ignore_sb", "pc.ignore_quorum") if is_on(self.provider.get(name))
        ]
        self.timeouts = tuple(map(self._timeout, _TIMEOUTS))
        self.ports = options.chosen_ports(server=3306, group=4567, ist=4568, sst=4444)
        # Galera's quorum is a majority of the previous membership, not of all nodes. Successive crashes can
        # therefore shrink a cluster of any size to two members that still accept writes.
        contract = (
            api.contract_for(mode, config.nodes)
            .with_copies(quorum_shrinks=True, kill_destroys_replica_copy=True)
            .with_failover(reconnect_s=_REJOIN_S)
            # InnoDB does not repair damage. An erased node gets a snapshot ("State Snapshot Transfers").
            .with_storage(tolerates_damage=False, tolerates_erasure=True)
            .with_reads(
                stale_reads=True,
                replicas_show_pending_writes=True,
                # Locks are local to a node, and two nodes accept writes while the clients move to a new writer.
                isolation="read-committed",
            )
        )
        self.contract = replace(
            contract,
            guarantee=(
                "on the disk of the one node that clients write to, and in the memory of the current members"
            ),
        )

    def describe(self, shown: Mapping[str, str]) -> Sequence[api.ServerSetting]:
        """Describe a node's settings, given its variables. Omit provider options that the user did not set."""
        own = {**shown, PROVIDER_OPTIONS: join_options(self.provider)}
        return [*self.parameters.describe(own), api.ServerSetting("version", shown["version"], "the server")]

    def deployment(self) -> Deployment:
        cluster = f"Cluster: {', '.join(self.contract.nodes)}. Clients write to one node, as behind a proxy."
        return self.parameters.deployment([cluster], self._omitted_by_server())

    def risks(self) -> Iterator[Risk]:
        """Yield the risks of these settings, the most severe first."""
        yield from flush_risks(self)
        if self._no_quorum:
            yield Risk(
                setting=PROVIDER_OPTIONS,
                effect=f"With {' and '.join(self._no_quorum)}, a node without a quorum keeps accepting writes.",
                faults=WITHOUT_REPLICAS,
                fix={_PROVIDER_PATH: join_options(self.provider | dict.fromkeys(self._no_quorum, "false"))},
                source=f"{_MANUAL}galera-parameters.html#pc-ignore-sb",
            )
        yield Risk(
            effect="Each clean shutdown shrinks the quorum, so the last node acknowledges writes alone. "
            "Stop the clients before you stop the second-to-last node.",
            faults=(FaultPattern.REPLICA_SHUTDOWN,),
            source=f"{_MANUAL}weighted-quorum.html",
        )
        yield Risk(
            effect="The other members confirm a commit while it is only in their memory, and apply it later.",
            faults=(FaultPattern.REPLICA_CRASH,),
            source=f"{_MANUAL}tech-desc-introduction.html",
        )
        effect = "Clients that write to several nodes at once can lose updates, and read stale rows."
        yield Risk(effect=effect, replicas=True)
        effect = "An operator may bootstrap the cluster from a node that is not the most advanced."
        yield Risk(effect=effect, replicas=True)

    def procedure(self, fix: Fix) -> Procedure:
        """Return the steps that apply a fix to running servers."""
        general = procedure(self, {path: value for path, value in fix.items() if path != _PROVIDER_PATH})
        if _PROVIDER_PATH not in fix:
            return general
        off = join_options(dict.fromkeys(self._no_quorum, "false"))
        # Acked copies only some provider options, so it cannot print a complete new value for the option file.
        instructions = (
            ("On every node, run in SQL:", f"SET GLOBAL {PROVIDER_OPTIONS} = '{off}';"),
            (f"On every node, delete these from {PROVIDER_OPTIONS} in the option files:", *self._no_quorum),
        )
        afterwards = (*general.afterwards, "A node without a quorum refuses queries.")
        return replace(general, instructions=(*instructions, *general.instructions), afterwards=afterwards)

    def _timeout(self, name: str) -> api.Timeout:
        match = _PERIOD.fullmatch(self.provider.get(name, _TIMEOUTS[name]))
        if not match:
            raise self.parameters.refusal(PROVIDER_OPTIONS, f"must give {name} as a period, such as PT5S")
        parts = zip(match.groups("0"), (86_400, 3600, 60, 1), strict=True)
        return api.Timeout(name, sum(float(count) * unit_s for count, unit_s in parts))


def join_options(options: Mapping[str, str]) -> str:
    """Return a value for `wsrep_provider_options`."""
    return ";".join(f"{name}={value}" for name, value in options.items())


_PROVIDER = "/usr/lib/galera/libgalera_smm.so"
_PROVIDER_DEFAULTS = {"gcache.size": "8M", "gcache.page_size": "8M", "pc.wait_prim_timeout": "PT24H"}
_STATUS = (  # with `wsrep_sync_wait`, even SHOW can need a quorum
    "SET STATEMENT wsrep_sync_wait = 0 FOR SHOW GLOBAL STATUS WHERE variable_name IN"
    " ('wsrep_ready', 'wsrep_cluster_status', 'wsrep_last_committed', 'wsrep_incoming_addresses')"
)
_STATE = "data/grastate.dat"
_TRANSFER = "data/sst_in_progress"
_LEFTOVERS = (_TRANSFER, "data/rsync_sst.pid", "data/wsrep_sst.pid")
_OWN_SYNC = 'sync() { command sync --file-system "$HOME"; }\n'
"""Makes the state transfer script flush only its own disk. A plain `sync` would flush every node on the host."""

_LOST_DONOR = (
    r"WSREP: .*(Failed to handle state message|Will never receive state|SST failed|IST failed"
    r"|State transfer request failed|Process completed with error: wsrep_sst_\w+ --role 'joiner')"
)
"""A joiner aborts by design if its state transfer fails, and its service unit starts it again."""

_WORK: Mapping[api.BackgroundWork, str | api.Counted] = {
    **background.INNODB_WORK,
    api.BackgroundWork.SNAPSHOT_TRANSFER: "rsync SST completed on joiner",
}
_THRESHOLDS = api.Thresholds(
    low={"parameters": background.LOW_DIRTY_PAGES}, middle={"parameters": background.MIDDLE_DIRTY_PAGES}
)

_POLL_S = 0.2
_RESTART_S = 5


class GaleraServer(MariaDBPrograms[GaleraSettings]):
    """The Galera server of one node. Like MariaDB's service unit, this class restarts the server after an abort.

    An idle marker process runs next to the server, to distinguish an abort from an injected fault. A fault that
    kills the node also kills the marker, and the server is then not restarted.
    """

    position: int | None = None
    """The last known position. It is -1 if the data is missing or incomplete, and None if recovery failed."""
    bootstraps = False
    """Whether the current or next start bootstraps a new cluster."""

    _client = GaleraClient
    _no_files = "--defaults-file=/dev/null"  # the state transfer script would ignore --no-defaults
    # Unlike the base class, set no init_command: the driver follows it with a COMMIT, which needs a quorum.
    _operator: Mapping[str, str] = {"user": "operator"}
    _unit: asyncio.Task[None] | None = None
    _process: api.Process | None = None
    _has_answered = False
    _bootstrapped_at: int | None = None
    """The position from which a new cluster was bootstrapped, until this node has been prepared to join it."""

    def __init__(
        self,
        machine: api.Machine,
        settings: GaleraSettings,
        password: str,
        empty: DataDirectoryCache,
        on_repair: OnRepair,
    ) -> None:
        super().__init__(machine, settings, password, empty)
        self._on_repair = on_repair

    @property
    def endpoint(self) -> str:
        """This node's address as it appears in `wsrep_incoming_addresses`."""
        return endpoint(self.machine, self._port)

    async def introduce(self, machines: Sequence[api.Machine]) -> None:
        """Find the Galera library, and build the options that connect the members. Raises MissingError."""
        own = {name: endpoint(self.machine, port) for name, port in self._settings.ports.items()}
        listening = {"gmcast.listen_addr": f"tcp://{own['group']}", "ist.recv_addr": own["ist"]}
        peers = ",".join(endpoint(machine, self._settings.ports["group"]) for machine in machines)
        await self._settings.build.program(self.machine, _PROVIDER)
        self._options = (
            *(f"--bind-address={self.machine.address}", f"--port={self._port}"),
            f"--wsrep-provider-options={join_options(_PROVIDER_DEFAULTS | self._settings.provider | listening)}",
            *(f"--wsrep-cluster-address=gcomm://{peers}", f"--wsrep-node-name={self.machine.name}"),
            *(f"--wsrep-node-address={own['group']}", f"--wsrep-node-incoming-address={self.endpoint}"),
            *("--wsrep-sst-method=rsync", f"--wsrep-sst-receive-address={own['sst']}"),
        )

    async def boot(self, *, bootstraps: bool) -> None:
        """Start the node. No process may be running on its machine."""
        await self.close()
        await self.account.make_home()
        if not await self.account.has("data"):
            await self._create_empty()
            await self._install_new()
        self._marker = await self.machine.start(api.ReplicaGroup.MARKER, ["sleep", "infinity"])
        self.start(bootstraps=bootstraps)

    def start(self, *, bootstraps: bool) -> None:
        """Start the server in the background, unless a fault keeps the node down."""
        self.bootstraps = bootstraps
        self._process = None
        self._unit = asyncio.create_task(self._keep_running())

    async def leave(self, position: int) -> None:
        """Stop the server, so that its next start joins a cluster that is bootstrapped from `position`.

        A node that a fault keeps down may miss several bootstraps, and has diverged from the lowest of them.
        """
        await self.close()
        if self._bootstrapped_at is None or position < self._bootstrapped_at:
            self._bootstrapped_at = position
        if self._marker.returncode is None and self._process:
            # While it waits for a quorum, a server ignores SIGTERM.
            await self._process.stop(grace_s=WAIT_S if self._has_answered else 0)

    async def ask(self) -> Mapping[str, str]:
        """Return the status variables, which are empty while the server waits to join. Raises NodeError."""
        try:
            rows = await self.admin.execute(_STATUS)
        except api.NodeError:
            if self._has_answered or self._process is None or self._process.returncode is not None:
                raise
            return {}
        shown = {row["Variable_name"].removeprefix("wsrep_"): row["Value"] for row in rows}
        self._has_answered = True
        self.bootstraps = False
        committed = int(shown.get("last_committed", -1))
        if 0 <= committed < 2**63:
            self.position = committed
        return shown

    async def close(self) -> None:
        """Stop watching the server, and close the administrative connections."""
        error = await cancel_and_wait(self._unit) if self._unit else None
        await self.admin.close()
        if error:
            raise error

    async def _keep_running(self) -> None:
        """Restart the server until the marker has ended. A clean exit or SIGKILL of the server ends the marker."""
        while self._marker.returncode is None:
            with contextlib.suppress(api.NodeError):  # the disk may be full, or the machine off
                if await self._serve() in (0, -signal.SIGKILL):
                    await self._marker.stop()
            await asyncio.sleep(_RESTART_S)

    async def _serve(self) -> int:
        """Prepare the data directory, recover the position, run the server once, and return its exit status.

        A fault can kill the node between any two steps, so the marker is checked before and after the start.
        """
        await self.account.write("bash-env", _OWN_SYNC)
        await self._delete(_LEFTOVERS, "which an interrupted state transfer had left behind")
        if self.bootstraps and await self._state_matches("^safe_to_bootstrap: 0"):
            await self.account.run("sed", "-i", "s/^safe_to_bootstrap: 0/safe_to_bootstrap: 1/", _STATE)
            self._on_repair(self.machine.name, "set safe_to_bootstrap to 1 in grastate.dat")
        provider = self._settings.build.current(self.machine, PurePosixPath(_PROVIDER).name)
        command = (*self._command("data"), f"--wsrep-provider={provider}", *self._options)
        start_position = await self._recover(command)
        if await self._forget_old_cluster():
            start_position = []
        command += tuple(start_position)
        if self.bootstraps:
            command += ("--wsrep-new-cluster",)
        if self._marker.returncode is not None:
            return 0
        process = await self.account.start(self.programs[0], "BASH_ENV=$HOME/bash-env", *command)
        self._process = process
        self._has_answered = False
        if self._marker.returncode is not None:
            await process.stop(grace_s=0)
        # Poll, because Acked does not report the crash of a process on which `wait` was called.
        while process.returncode is None:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
        return process.returncode

    async def _forget_old_cluster(self) -> bool:
        """After a bootstrap, delete the saved membership. Return whether the node now needs a full resync."""
        if self._bootstrapped_at is None or self._marker.returncode is not None:
            return False
        await self._delete(["data/gvwstate.dat"], "so that it joins the newly bootstrapped cluster")
        is_ahead = not self.bootstraps and (self.position or -1) > self._bootstrapped_at
        if is_ahead:
            # The cache has the node's own write sets under numbers that the new cluster uses again.
            await self._delete(
                [_STATE, "data/galera.cache"], "because it was ahead of the newly bootstrapped cluster"
            )
            self.position = -1
        self._bootstrapped_at = None
        return is_ahead

    async def _delete(self, paths: Sequence[str], why: str) -> None:
        """Delete those of the files that exist, and report that as a repair."""
        output = await self.account.run("rm", "--force", "--verbose", *paths)
        if deleted := [path.removeprefix("data/") for path in paths if path in output]:
            self._on_repair(self.machine.name, f"deleted {', '.join(deleted)}, {why}")

    async def _state_matches(self, pattern: str) -> bool:
        result = await self.machine.run(self.account.command("grep", "-q", pattern, _STATE))
        return result.returncode == 0

    async def _recover(self, command: Sequence[str]) -> list[str]:
        """Recover the position, and return the server option that sets it."""
        if not await self._state_matches("^uuid:.*[1-9a-f]"):
            # The state file is missing, or has the all-zero UUID that marks an incomplete state transfer.
            self.position = -1
            return []
        # Crash recovery runs as a supervised process, because faults spare the commands of `Machine.run`.
        lines: list[bytes] = []
        argv = self.account.command("sh", "-c", 'exec "$@" 2>&1', "sh", *command, "--wsrep-recover")
        process = await self.machine.start("recovery", argv, on_line=lambda _, line: lines.append(line))
        try:
            if self._marker.returncode is None:
                await asyncio.wait_for(process.wait(), COMMAND_S)
        except TimeoutError:
            self.position = None
            raise api.NodeError(f"{self.machine.name}: recovery took more than {COMMAND_S:g} s") from None
        finally:
            with contextlib.suppress(api.NodeError):  # the machine may be off
                await process.stop(grace_s=0)
        output = b"\n".join(lines).decode(errors="replace")
        match = re.search(r"Recovered position: ([0-9a-f-]+:(-?[0-9]+)\S*)", output)
        self.position = int(match[2]) if match else None
        return [f"--wsrep-start-position={match[1]}"] if match else []


class GaleraSystem(SqlSystem[GaleraServer], api.ManualFailover, api.LogComparison, api.Switchover):
    """MariaDB Galera Cluster. Clients write to one node, as behind a proxy."""

    name = "galera"
    background_work = _WORK
    traits = replace(
        SqlSystem.traits,
        thresholds=_THRESHOLDS,
        known_bad_configurations=(known_bad.without_flushes(UNFLUSHED_COMMITS),),
    )
    intended_exits = (_LOST_DONOR,)
    corruption_messages = server_messages.INNODB_CORRUPTION
    copy_messages = server_messages.GALERA_COPIES
    modes = (api.Mode.SEMI_SYNC_MEMORY, api.Mode.ASYNC)
    read_config = GALERA.dialect.read
    refusal = REFUSAL
    failover_by = "Acked's proxy; if the quorum is lost, Acked bootstraps the cluster"
    switchover_by = "Acked's proxy"

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        options = GaleraOptions.read(config.settings)
        self._settings = GaleraSettings(config, options)
        self._configure(self._settings, options.isolation)
        self.timeouts = self._settings.timeouts
        self._views: dict[str, set[str]] = {}
        """The members that each node listed in its last answer. The set is empty if the node refuses queries."""
        self._writer = config.nodes[0]
        self._epoch = 1
        self._formed = False
        self._monitor = background.InnoDBMonitor(self.report_work)

    async def setup(self, cluster: api.Cluster) -> None:
        password = shared_password()
        empty = DataDirectoryCache()
        for name, machine in cluster.machines.items():
            server = GaleraServer(machine, self._settings, password, empty, self.report_repair)
            self._servers[name] = server
            server.account.rootless = api.UserDirectories.__name__ in cluster.missing
        await api.together(server.set_up() for server in self._servers.values())
        await api.together(
            server.introduce(list(cluster.machines.values())) for server in self._servers.values()
        )

    async def start(self, machine: api.Machine) -> None:
        bootstraps = len(self._servers) == 1 or (machine.name == self._writer and not self._formed)
        await self._servers[machine.name].boot(bootstraps=bootstraps)

    async def form(self) -> None:
        """Wait for all members, and flush the files that their state transfers have copied."""
        await api.wait_for_roles(self)
        if not self.config.unflushed_setup:
            await api.together(
                server.machine.flush(server.account.home, file_system=True)
                for server in self._servers.values()
            )
        self._formed = True
        self._monitor.start({node: server.admin for node, server in self._servers.items()})

    async def status(self, node: str) -> api.NodeStatus:
        """Return a node's status. A ready node becomes the writer if the current writer has left the quorum."""
        server = self._servers[node]
        try:
            shown = await server.ask()
        except api.NodeError:
            self._views.pop(node, None)
            raise
        quorum = shown.get("cluster_status") == "Primary"
        if not (quorum and shown["ready"] == "ON"):
            self._views[node] = set()
            some_node_is_ready = any(self._views.values())
            copying = some_node_is_ready and await server.account.has(_TRANSFER)
            position = None if server.position is None else max(0, server.position)
            return api.NodeStatus(
                role=api.Role.UNKNOWN,
                epoch=self._epoch if server.bootstraps else 0,
                flushed=position,
                counts=False,
                joining=() if any(self._views.values()) else (node,),
                needs_operator=not (quorum or copying or server.bootstraps),
                note="receiving a state transfer" if copying else "waiting to join a quorum",
            )
        listed = shown["incoming_addresses"].split(",")
        view = {name for name, member in self._servers.items() if member.endpoint in listed}
        self._views[node] = view
        # Do not change the writer in a split brain, where this node and the writer do not list each other.
        # Otherwise, the writer changes if it refuses queries (its view is empty), or if this node no longer lists
        # it. A writer that does not answer has no view, and is treated as if it listed this node.
        writers_view = self._views.get(self._writer, {node})
        if self._formed and (not writers_view or (self._writer not in view and node in writers_view)):
            self._write_to(node)
        joining = tuple(name for name in sorted(view) if self._views.get(name) == set())
        return api.NodeStatus(
            role=api.Role.PRIMARY if node == self._writer else api.Role.REPLICA,
            epoch=self._epoch,
            applied=server.position,
            flushed=server.position,
            degraded=len(view) - len(joining) < self.contract().copies.count,
            counts=True,
            joining=joining,
        )

    async def route(self, turn: int, current: str | None) -> str:
        if self._views.get(self._writer) == set():
            raise api.OperationFailed("no node has a quorum")
        return self._writer

    async def switch_over(self, node: str) -> None:
        if not (await self.status(node)).counts:
            raise api.OperationFailed(f"{node} is not a member of a quorum")
        self._write_to(node)

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Move the clients to `node`. If there is no quorum, `force` bootstraps the cluster again from `node`."""
        status = await self.status(node)
        if not force or any(self._views.values()):
            await self.switch_over(node)
            return
        bootstrap_node = None
        try:
            await api.together(server.leave(status.flushed or 0) for server in self._servers.values())
            bootstrap_node = node
            self._write_to(node)
            self.report_repair(node, "bootstrapped a new cluster from it, because the quorum was lost")
        finally:
            for name, server in self._servers.items():
                server.start(bootstraps=name == bootstrap_node)

    async def compare(self, one: str, other: str) -> int | None:
        first = (await self.status(one)).flushed
        second = (await self.status(other)).flushed
        return None if first is None or second is None else first - second

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        rows = await self._servers[node].admin.execute("SHOW GLOBAL VARIABLES")
        return self._settings.describe({row["Variable_name"]: row["Value"] for row in rows})

    def deployment(self) -> Deployment:
        return self._settings.deployment()

    def risks(self) -> Iterator[Risk]:
        return self._settings.risks()

    def procedure(self, fix: Fix) -> Procedure:
        return self._settings.procedure(fix)

    async def disconnect(self) -> None:
        await self._monitor.stop()
        await api.together(server.close() for server in self._servers.values())

    def _write_to(self, node: str) -> None:
        self._writer = node
        self._epoch += 1
