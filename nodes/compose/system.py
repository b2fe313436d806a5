"""Tests a user's deployment as a black box. The deployment must lose no write.

Every write goes through the URL, because a proxy or Sentinel may be what keeps clients away from an old primary.
Acked connects to a node directly only to ask for its role and to read its data. The exception is
`--failover manual`, which is described in the module `operator`.

The *current primary* is the writable node to which the URL leads. Acked starts a new epoch whenever that changes.

A *node* is a container that stores the data. Proxies and all other containers report the role `witness`. A
server's *identity* is a string by which it names itself in its replies. `_ask` learns it over a direct connection,
so that Acked can tell which node is behind a connection through the URL.

Acked first starts the deployment once to find its nodes and proxies (`discover`), unless the scenario already
lists them. After the faults of a run, `ReturnWatch` waits for the servers. An `Absence` describes a server that
did not return, or a replica that did not catch up.
"""

import asyncio
import contextlib
import math
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, cast

from msgspec.structs import replace

from harness import api
from harness.api.compose import Compose
from harness.api.configuration import OmittedSetting
from harness.api.contract import Guarantee
from harness.api.deployed_system import DeployedSystem, RecoveryWait
from harness.api.fault_scenario import (
    MOMENT_S,
    NEXT_WRITE,
    FaultScenario,
    Group,
    ScenarioTiming,
    restart,
)
from harness.api.machine import CLIENTS
from harness.api.server_failures import ABOUT_QUORUM, LOST_QUORUM, Absence, AbsenceKind
from harness.api.servers import asking, until
from harness.api.sql import CustomSql, UserSql
from harness.api.steps import (
    Inject,
    Step,
)
from harness.tasks import cancel_and_wait
from nodes.compose.backend import ComposeCluster
from nodes.compose.container import data_paths
from nodes.compose.discovery import Deployment, closing
from nodes.compose.operator import Operator
from nodes.compose.protocols import ERRORS, Connection, ServerState
from nodes.compose.returns import ReturnWatch, Write
from nodes.compose.server_process import ServerProcess
from nodes.systems import server_messages
from nodes.systems.sql.connections import SqlClient
from nodes.systems.sql.user_sql import SqlProgram

RECONNECT_S = 2.0
"""Half of the clients replace their connection at this interval, so that they find a new primary."""

IDLE_CONNECTIONS = 4
"""How many connections stay unused until the URL leads elsewhere, like the idle connections of a pool."""

BALANCED_S = 20.0
"""If several nodes always accept writes, the URL must avoid the current primary for this long to replace it."""

_UNSUPPORTED = {
    "probe": "a deployment does not declare which copies a write waits for",
    "brief-failovers": "a deployment does not declare how long its clients must wait for a failover",
    "switchover": "Acked does not know how a deployment performs a switchover",
    "crash-points": "Acked cannot trace the file operations of a container",
    "disk-log": "Acked cannot restart a deployment on earlier disks",
    "early-power-cut": "Acked must let a deployment settle first, and the kernel flushes its files meanwhile",
    "replica-rebuilt": "Acked cannot observe the rebuild of a replica in a deployment",
    **dict.fromkeys(
        ("replica-disk-fails", "partial-writes", "record-damaged", "disk-erased"),
        "a deployment does not declare which storage faults its guarantees cover",
    ),
}
_NOT_WITH_OPERATOR = dict.fromkeys(
    ("primary-paused", "logs-diverge", "stale-node-returns"),
    "with --failover manual, Acked fences the old primary, so it never returns",
)


def _containers_recreated(timing: ScenarioTiming) -> Iterator[Step]:
    options = {"method": "recreate", "within_s": 600}
    yield timing.require(NEXT_WRITE)
    yield from restart(Inject("operate", "primary", name="recreation", options=options), 2 * MOMENT_S)


_FAULT_SCENARIOS = {
    "containers-recreated": FaultScenario(
        what="`docker compose down` removes the containers, and `docker compose up` creates new ones",
        asks="is the data in a named volume or a bind mount?",
        steps=_containers_recreated,
        group=Group.MAINTENANCE,
    )
}
_OPERATIONS: Mapping[str, Collection[api.Effect]] = {"recreate": (api.Effect.KILLED, api.Effect.SHUT_DOWN)}


class Primaries:
    """Derives the roles and epochs of the nodes from observations. Times are in seconds."""

    def __init__(self) -> None:
        self.current: str | None = None
        self.writable: dict[str, bool] = {}
        """Whether each node accepted writes when it was last asked. A node that did not answer is missing."""
        self.peers: set[str] = set()
        """The nodes that accept writes at the same time by design, such as the members of a Galera cluster."""
        self._epochs = defaultdict[str, int](int)
        self._reached_s = 0.0

    def reached(self, node: str, now_s: float) -> None:
        """Record that the URL has led to a writable node.

        A node other than `current` becomes the current primary in a new epoch. The exception is load balancing:
        while `current` is one of the `peers` and is writable, it stays current until the URL has not led to it for
        `BALANCED_S`.
        """
        if node != self.current:
            balanced = self.current in self.peers and self.writable.get(self.current)
            if balanced and now_s - self._reached_s < BALANCED_S:
                return
            self.current = node
            self._epochs[node] = max(self._epochs.values(), default=0) + 1
        self._reached_s = now_s

    def status(self, node: str) -> api.NodeStatus:
        """Return the status of a node that has just answered."""
        if self.writable[node] and (node == self.current or node not in self.peers):
            return api.NodeStatus(role=api.Role.PRIMARY, epoch=self._epochs[node])
        return api.NodeStatus(role=api.Role.REPLICA)


class UrlClient:
    """A client that keeps a connection from `connect` until an error occurs, or for at most `lifetime_s`."""

    def __init__(
        self,
        system: ComposeSystem,
        connect: Callable[[], Awaitable[Connection]],
        node: str | None,
        lifetime_s: float,
    ) -> None:
        self._system = system
        self._connect = connect
        self._node = node
        self._lifetime_s = lifetime_s
        self._connection: Connection | None = None
        self._expires_s = 0.0

    async def append(self, key: str, element: int) -> api.Reply:
        return await self._write(Write(key, element), lambda connection: connection.append(key, element))

    async def get(self, key: str) -> api.Reply:
        """Read a list through the URL. A load balancer may return stale data from a replica."""
        return api.Reply(value=(await self._call(lambda connection: connection.peek([key]))).value[0])

    async def peek(self, keys: Sequence[str]) -> api.Reply:
        """Read lists directly from the client's node, or else from the current primary."""
        node = self._node or await self._system.route(0, None)
        return replace(await self._system.deployment.peek(node, keys), node=node)

    async def close(self) -> None:
        connection = self._connection
        self._connection = None
        if connection:
            await connection.close()

    async def _write(self, write: Write, request: Callable[[Connection], Awaitable[api.Reply]]) -> api.Reply:
        self._system.keys.add(write.key)
        reply = await self._call(request)
        self._system.last_write = write
        return api.Reply(node=self._system.identities.get(reply.node or ""))

    async def _call(self, request: Callable[[Connection], Awaitable[api.Reply]]) -> api.Reply:
        if self._connection is None or time.monotonic() >= self._expires_s:
            await self.close()
            self._connection = await self._connect()
            self._expires_s = time.monotonic() + self._lifetime_s
        try:
            return await request(self._connection)
        except BaseException:
            await self.close()
            raise


class _SqlUrlClient(UrlClient):
    """A client that also has the operations of `CustomSql`."""

    async def add(self, key: str, number: int) -> api.Reply:
        return await self._write(
            Write(key, number), lambda connection: self._program.add(cast(SqlClient, connection), number)
        )

    async def invariant(self, name: str) -> api.Reply:
        node = self._node or await self._system.route(0, None)
        async with closing(self._system.deployment.connect_directly(node)) as connection:
            return api.Reply(
                value=await self._program.invariant(cast(SqlClient, connection), name), node=node
            )

    @property
    def _program(self) -> SqlProgram:
        program = self._system.deployment.program
        assert program, "no other workload may use these operations, because `Traits.client_class` lacks them"
        return program


class ComposeSystem(DeployedSystem, api.ClientRouting, api.Diagnostics, api.Maintenance, CustomSql):
    """The PostgreSQL, MySQL, MariaDB or Redis deployment in your own Compose file. Select it with `--compose`."""

    name = "Compose deployment"
    traits = api.Traits(
        title=name, only_backend="compose", client_class=UrlClient, fault_scenarios=_FAULT_SCENARIOS
    )
    modes = (api.Mode.ASYNC,)
    disk_mb = 2048
    key_bytes = 1000
    copy_messages = (*server_messages.PATRONI_COPIES, *server_messages.GALERA_COPIES)
    corruption_messages = (
        *server_messages.POSTGRESQL_CORRUPTION,
        *server_messages.INNODB_CORRUPTION,
        *server_messages.REDIS_CORRUPTION,
    )
    operations = _OPERATIONS

    def __new__(cls, config: api.SystemConfig) -> ComposeSystem:
        """Return an adapter that can promote a replica if the user has asked for manual failover."""
        manual = config.compose is not None and config.compose.failover is api.Failover.MANUAL
        return super().__new__(_OperatedComposeSystem if manual else cls)

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        api.Options.read(config.settings)
        if config.compose is None:
            raise api.UsageError(
                "this system needs a Compose file: use --compose, or the scenario field `compose`"
            )
        self._options = config.compose
        self.ports = {}
        self.failover_deadline_s = self._options.failover_timeout_s
        self.undiscovered = Path(self._options.files[0]) if self._options.others is None else None
        # Fuzzing scales its faults to this estimate. The fault scenarios wait for the failover itself.
        self.timeouts = (api.Timeout("the assumed lease", min(60.0, self.failover_deadline_s / 3)),)
        self.identities: dict[str, str] = {}
        """Maps the identity of each server to its node."""
        self.keys = set[str]()
        """The keys of all attempted writes. `ReturnWatch` and `Operator` share this set."""
        self.last_write: Write | None = None
        self.intended_exits = self._options.intended_exits
        self._primaries = Primaries()
        self._direct = defaultdict[str, list[Connection]](list)
        """The unused direct connections to each node, for `_ask`."""
        self._idle = defaultdict[str | None, list[Connection]](list)
        """The connections that `_follow_url` has opened through the URL, by the node to which they led."""
        self._follower: asyncio.Task[None] | None = None
        self._operator: Operator | None = None
        self._settled = self._recreated = False
        self._discarded: Mapping[str, str] = {}
        """For each node that was recreated without one of its files, a remark that names the file."""
        self._manual = self._options.failover is api.Failover.MANUAL

    def contract(self) -> api.Contract:
        # The mode is unknown, so this is the weakest contract. The scenario's guarantee forbids every loss.
        contract = api.contract_for(
            api.Mode.ASYNC, self._options.nodes or self.config.nodes, failover=self._options.failover
        )
        contract = contract.with_storage(intact_after_disk_errors=False)
        contract = contract.with_reads(stale_reads=True, several_writers=True)
        return replace(contract, guarantee="never lost")

    def choose_checkers(self, guarantee: Guarantee | None) -> Sequence[str]:
        of_reads = ("dirty-read",) if guarantee is Guarantee.READS_LAST else ()
        return ("durability", *of_reads, "integrity")

    def why_unsupported(self, scenario: str) -> str:
        reasons = _UNSUPPORTED | (_NOT_WITH_OPERATOR if self._manual else {})
        return reasons.get(scenario, "")

    def fields_for_retry(self) -> Mapping[str, Any]:
        settle_s = 3 * self._options.settle_s
        return {
            "compose": replace(self._options, settle_s=settle_s),
            "ready_s": self.config.ready_s + settle_s,
        }

    async def setup(self, cluster: api.Cluster) -> None:
        """Start the deployment, and wait until a write has reached every node that is already known."""
        assert isinstance(cluster, ComposeCluster), (
            "the field `compose` selects both the system and the backend"
        )
        self._cluster = cluster
        self.deployment = Deployment(self._options, cluster)
        self._returns = ReturnWatch(self._options, self.deployment, cluster, self.keys)
        await self.deployment.start(self.config.ready_s)

    async def discover(self) -> tuple[Mapping[str, Compose], Sequence[str]]:
        options, lines = await self.deployment.discover(self.config.ready_s)
        await self._prepare_operator()
        return {"compose": options}, lines

    def omitted_settings(self) -> Sequence[OmittedSetting]:
        return self._cluster.storage.omitted

    async def caveats(self) -> Sequence[str]:
        caveats = [*self._cluster.caveats, *await self.deployment.describe_untested()]
        if ignored := ", ".join(self.deployment.url.parameters):
            caveats.append(f"Acked's clients ignore these parameters of the URL: {ignored}.")
        if not self._settled:
            caveats.append("Replication was still changing when the clients started.")
        if self._manual:
            caveats.append("Your own failover procedure was not tested, because of --failover manual.")
        return caveats

    async def describe_wait(self) -> str:
        return await self.deployment.describe_wait()

    async def primary_lags(self, primary: str) -> bool:
        """Return whether another node that accepts writes by design has an element that `primary` lacks."""
        keys = list(self.keys)
        for peer in self._primaries.peers - {primary}:
            with contextlib.suppress(*ERRORS):
                peer_lists = (await self.client(peer).peek(keys)).value
                primary_lists = (await self.client(primary).peek(keys)).value
                if any(
                    set(theirs) - set(own) for theirs, own in zip(peer_lists, primary_lists, strict=False)
                ):
                    return True
        return False

    async def find_erased_replicas(self) -> Sequence[Absence]:
        primary = self._find_stopped_primary()
        return await self._returns.find_erased_replicas(primary) if primary else ()

    async def wait_for_servers(self, wait: RecoveryWait) -> Sequence[Absence]:
        absences = await self._returns.wait_for_servers(wait)
        await self._cluster.exits.report_inner_exits()
        self.last_write = None  # only a later write shows that the replicas work
        if self._primaries.peers and not any(self._primaries.writable.values()):
            absences = [
                replace(absence, other_cause=LOST_QUORUM) if self._may_need_bootstrap(absence) else absence
                for absence in absences
            ]
        return [self._mention_discarded_file(absence) for absence in absences]

    def _may_need_bootstrap(self, absence: Absence) -> bool:
        """Return False if the database itself keeps exiting, with an error that is not about its cluster."""
        exits = self._cluster.exits.exits[absence.node]
        error = exits[-1].last_line if exits and absence.kind is AbsenceKind.EXITED else ""
        # An entry point script may give any reason if it finds no running member.
        return "[ERROR]" not in error or bool(ABOUT_QUORUM.search(error))

    async def wait_for_replicas(self, replicas: Sequence[str], wait: RecoveryWait) -> Sequence[Absence]:
        nodes = [node for node in replicas if node in self._options.nodes and node != self._returns.fenced]
        absences = await self._returns.wait_for_replicas(nodes, self.last_write, wait)
        if not absences:
            absences = await self._returns.wait_for_proxies(wait)
        await self._cluster.exits.report_inner_exits()
        return [self._mention_discarded_file(absence) for absence in absences]

    async def save_logs(self) -> None:
        await self._cluster.save_logs()

    async def start(self, machine: api.Machine) -> None:
        self._returns.note_start(machine.name, self._find_stopped_primary())
        await self._cluster.machines[machine.name].boot()
        if self._operator:
            await self._operator.restore_role(machine.name)

    async def form(self) -> None:
        """Wait for replication to settle, learn each node's role and data files, and begin to follow the URL."""
        proxies = {proxy.name for name in self._options.proxies for proxy in self._cluster.resolve(name)}
        # A service with this name is on the clients' side even if it is no proxy.
        proxies.discard(CLIENTS)
        managers = await self.deployment.find_managers()
        self._cluster.report_exits([*self._options.nodes, *sorted(proxies), *managers], self._find_server)
        await self.deployment.find_logs()
        self._settled = await self.deployment.wait_until_settled()
        # A node may have started its manager only after it had joined the cluster.
        await self._returns.survey(await self.deployment.find_managers(), sorted(proxies))
        await api.together(
            until(f"the role of {node}", partial(self._ask, node)) for node in self._options.nodes
        )
        await self._prepare_operator()
        writable = {node for node, accepts in self._primaries.writable.items() if accepts}
        if len(writable) > 1:
            self._primaries.peers = writable
        for node in self._options.nodes:
            self._cluster.machines[node].locate_data(await self.deployment.servers(node))
        await self._returns.locate_data()
        if not self.config.unflushed_setup:
            # In production, the kernel would have flushed the files of the first start long before a power cut.
            await api.together(machine.flush_disk() for machine in self._cluster.machines.values())
        self._follower = asyncio.create_task(self._follow_url())

    async def install_sql(self, sql: UserSql, timeout_s: float) -> None:
        """The URL's account creates the schema, as the application's migrations would."""

        async def connect() -> SqlClient:
            return cast(SqlClient, await self._connect())

        database = self.deployment.url.database
        if database.dialect is None:
            raise api.UsageError(f"{database.title} cannot run the SQL in {sql.transaction.file}")
        program = SqlProgram(sql, database.dialect)
        await program.install(connect, connect, timeout_s)
        self.deployment.program = program

    async def recreate(self, _: str) -> tuple[api.Evidence, ...]:
        """Replace all containers, whichever node is the target. The evidence names data that is left behind."""
        machines = self._cluster.machines
        storage = self._cluster.storage
        pids = {name: set(await machine.alive()) for name, machine in machines.items()}
        remarks = {}
        for node in self._options.nodes:
            paths = (path for pid in await self.deployment.servers(node) for path, _ in data_paths(pid))
            stored = (path for path in paths if not path.startswith("/dev/") and "(deleted)" not in path)
            if path := next((path for path in stored if not storage.is_lasting(node, Path(path))), None):
                remarks[node] = f"recreated without {path}, which is in no named volume"
        self._recreated = True
        self._discarded = {node: self._cluster.mask(remark) for node, remark in remarks.items()}
        await self.deployment.recreate(data_discarded=len(remarks) == len(self._options.nodes))
        return tuple(
            [
                api.Evidence(
                    what=f"{name} was {remarks.get(name, 'recreated')}",
                    shown=pids[name].isdisjoint(await machine.alive()),
                    node=name,
                    remark=remarks.get(name, "" if remarks else "recreated"),
                )
                for name, machine in machines.items()
            ]
        )

    async def status(self, node: str) -> api.NodeStatus:
        if self._operator and node == self._operator.fenced:
            self._primaries.peers.discard(node)
            self._primaries.writable.pop(node, None)
            return api.NodeStatus(role=api.Role.UNKNOWN, note="Acked has fenced it")
        if node in self._options.nodes:
            state = await self._ask(node)
            if self._operator and not self._recreated:  # a recreated replica may have forgotten its role
                await self._operator.watch(node, writable=state.writable, current=self._primaries.current)
                if node != self._operator.primary:
                    return api.NodeStatus(role=api.Role.REPLICA)
            return self._primaries.status(node)
        if self._cluster.containers[node].held_down:
            raise api.NodeError(f"{node} is stopped")
        return api.NodeStatus(role=api.Role.WITNESS)

    def client(self, node: str) -> UrlClient:
        return _SqlUrlClient(self, partial(self._connect, node), node, math.inf)

    def routed_client(self, process: int) -> UrlClient:
        """Return a client of the URL. The harness's own clients, which have negative ids, always reconnect."""
        if process < 0:
            lifetime_s = 0.0
        elif process % 2:
            lifetime_s = RECONNECT_S
        else:
            lifetime_s = math.inf
        return _SqlUrlClient(self, self._connect, None, lifetime_s)

    async def version(self, node: str) -> str:
        return f"with {self.deployment.url.database.title} {(await self._ask(node)).version}"

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        """Return the image and the role of each container."""
        roles = dict.fromkeys(self._options.proxies, "proxy")
        roles |= dict.fromkeys(self._options.nodes, "database node")
        return [
            api.ServerSetting(f"image of {name}", container.image, roles.get(name, "other container"))
            for name, container in self._cluster.containers.items()
        ]

    async def inspect(self, node: str) -> None:
        raise api.UnsupportedCheck("Acked installs and runs no checking tool in your own deployment")

    async def require_all_nodes(self) -> None:
        for name in self._options.others or ():
            if await self.deployment.is_node(name):
                raise api.NodeError(
                    f"{name} also has the data, but was not tested as a node. Name all nodes with --db-node"
                )

    async def disconnect(self) -> None:
        failure = await cancel_and_wait(self._follower) if self._follower else None
        await api.together(
            client.close() for pool in (*self._direct.values(), *self._idle.values()) for client in pool
        )
        if self._operator:
            await self._operator.close()
        if failure:
            raise failure

    async def _find_server(self, name: str) -> ServerProcess | None:
        # Before a node answers, its entry point may start and stop a temporary server.
        if name in self._options.nodes and name not in self._primaries.writable:
            return None
        return await self.deployment.find_server(name)

    def _mention_discarded_file(self, absence: Absence) -> Absence:
        if absence.node not in self._discarded:
            return absence
        remark = f"{absence.node} was {self._discarded[absence.node]}"
        return replace(absence, reason="; ".join(filter(None, (remark, absence.reason))))

    def _find_stopped_primary(self) -> str | None:
        """Return the current primary if a fault keeps it down."""
        primary = self._primaries.current
        return primary if primary and self._cluster.containers[primary].held_down else None

    async def _prepare_operator(self) -> None:
        if self._manual:
            patience_s = min(10.0, self.failover_deadline_s / 3)
            operator = Operator(self.deployment, self._cluster, self.keys, patience_s)
            await operator.prepare()
            self._operator = operator

    async def _connect(self, wanted: str | None = None) -> Connection:
        """Return a connection that was opened through the URL, and that leads to the node `wanted` if given."""
        if wanted and wanted not in self._primaries.writable:
            raise api.OperationFailed(f"{wanted} does not answer")
        # A connection from before a failover may still lead to the former primary, as in an application's pool.
        if wanted != self._primaries.current and wanted and self._idle[wanted]:
            return self._idle[wanted].pop()
        connection, node = await self._connect_through_url()
        if wanted not in (None, node):
            await connection.close()
            raise api.OperationFailed(f"the URL leads to {node}")
        return connection

    async def _connect_through_url(self) -> tuple[Connection, str]:
        connection, state = await self.deployment.connect()
        node = self.identities.get(state.identity)
        if not node:
            await connection.close()
            raise api.OperationFailed("the URL leads to a server that Acked has not identified yet")
        self._primaries.reached(node, time.monotonic())
        return connection, node

    async def _follow_url(self) -> None:
        """Keep track of the current primary, even while no client connects."""
        while True:
            with contextlib.suppress(api.OperationFailed):
                connection, node = await self._connect_through_url()
                self._idle[node].append(connection)
                if len(self._idle[node]) > IDLE_CONNECTIONS:
                    await self._idle[node].pop(0).close()
            await asyncio.sleep(0.5)

    async def _ask(self, node: str) -> ServerState:
        """Query a node directly, and record its identity and whether it accepts writes. Raises NodeError."""
        try:
            async with asking(node, *ERRORS):
                if self._cluster.containers[node].held_down:
                    raise api.NodeError("the container is stopped")
                connection = (
                    self._direct[node].pop() if self._direct[node] else self.deployment.connect_directly(node)
                )
                state = await connection.describe()
        except api.NodeError:
            self._primaries.writable.pop(node, None)
            raise
        self._direct[node].append(connection)
        self.identities[state.identity] = node
        self._primaries.writable[node] = state.writable
        return state


class _OperatedComposeSystem(ComposeSystem, api.ManualFailover, api.LogComparison):
    """A deployment in which Acked's operator replaces a failed primary."""

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Fail over to `node`. Even with `force`, it must be the most advanced replica."""
        assert self._operator, "the deployment has been formed"
        try:
            await self._operator.fail_over(node)
        finally:
            self._returns.fenced = self._operator.fenced
        self._primaries.reached(node, time.monotonic())

    async def compare(self, one: str, other: str) -> int | None:
        assert self._operator, "the deployment has been formed"
        return await self._operator.compare(one, other)
