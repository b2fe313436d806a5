"""Starts a deployment, and finds out what each of its containers does.

Acked writes a marker through the URL. A container that runs a database server and returns the marker is a *node*.
A container that returns the marker without running a server is a *proxy*. Names and images play no part, because
one image often serves every role.
"""

import asyncio
import contextlib
import enum
import itertools
import math
import re
import time
from collections.abc import AsyncIterator, Collection, Sequence
from pathlib import Path
from typing import cast

from msgspec.structs import replace

from harness.api import NodeError, OperationFailed, Reply, UsageError, together
from harness.api.compose import Compose
from harness.api.machine import CLIENTS
from harness.api.servers import ANSWER_S
from harness.tasks import polls
from nodes.compose.backend import ComposeCluster
from nodes.compose.container import Container, listening_ports, program_of, script_of
from nodes.compose.log_files import shows_running_server
from nodes.compose.protocols import (
    ERRORS,
    LOGIN_REFUSED,
    POSTGRESQL,
    REDIS,
    Connection,
    ServerState,
    Url,
)
from nodes.compose.server_process import ServerProcess
from nodes.systems.sql.connections import SqlClient
from nodes.systems.sql.user_sql import SqlProgram

CONNECT_S = 1.0
"""How long a client waits for one of several hosts before it tries the next."""

SETTLE_S = 45.0
"""How long to wait for an account that may not exist yet, and for a container that may still become a node."""

CLONE_PROGRAMS = ("pg_basebackup", "mariabackup", "mariadb-backup", "xtrabackup", "mbstream", "xbstream")
_MOST_RESTARTS = 8
"""Docker doubles its pause before each restart, so this many take at least 13 seconds."""

_POLL_S = 0.5

INIT_PROGRAMS = ("docker-init", "tini", "dumb-init")
_SHELLS = ("sh", "ash", "dash", "bash")

MANAGER = re.compile(
    r"(?:^|bin/|python\S* \S*/)(patroni|repmgrd|pg_autoctl|stolon-keeper)\b|[ :][\[-]+(sentinel)\b"
)
"""Matches the command lines of well-known failover managers."""
_MANAGER_SERVICE = re.compile(
    r"^(\S*/)?(orchestrator|replication-manager|stolon-sentinel|masterha_manager)\s"
)
"""Matches managers that may be configured only to monitor."""
_COORDINATOR = re.compile(r"^(\S*/)?(etcd|consul)\s|\.zookeeper\.server\.")

_COMMAND_START = (
    r"(?:^|[;&|(]|\{(?=\s|\S*(?i:bin))"
    r"|\b(?:exec|then|else|do|gosu \S+|su-exec \S+|command -v|python\S*|entrypoint\S*))"
)
"""Matches what may precede the name of a program in a shell script."""
_NOT_COMMANDS = re.compile(r"""(?m)^\s*#.*|\\\n|^[ \t]*[\w"'*-]+( *\| *[\w"'*-]+)*\)""")
"""Matches comments, line continuations and the labels of a `case` statement."""
_WRAPPERS = ("pg_ctl", "pg_ctlcluster", "pg_autoctl", "patroni", "mysqld_safe", "mariadbd-safe")
STARTING = re.compile("starting up|not (yet )?accepting connections|shutting down|in recovery mode|LOADING")
_CHECKPOINTER = re.compile(r"postgres:.* checkpointer\b")

_FIND_LOG_S = 10.0
_OUTPUTS = tuple(map(Path, ("/dev/stdout", "/dev/stderr", "/proc/1/fd/1", "/proc/1/fd/2")))


class ManagerState(enum.IntEnum):
    """How far the failover manager in a container has started."""

    NOT_RUNNING = 0
    RUNNING = 1
    LISTENING = 2


class Deployment:
    """Connects to the servers of a deployment. Raises UsageError if the URL or an option names no service."""

    def __init__(self, options: Compose, cluster: ComposeCluster) -> None:
        self._options = options
        self._cluster = cluster
        self.url = Url(options.read_url(), options.primary_query)
        self._hosts = [
            endpoint for address in self.url.hosts for endpoint in cluster.resolve_endpoint(*address)
        ]
        self._named_nodes = [container.name for name in options.nodes for container in cluster.resolve(name)]
        self.ports: dict[str, int] = {}
        """The server's port on each node that has been found."""
        self.program: SqlProgram | None = None
        """The user's own SQL, if that is the workload."""
        self._managed = set[str]()
        """The containers in which a failover manager has been seen."""
        self._problems: dict[str, str] = {}
        self._marker = ""
        self._marked_server = ""
        self._waiting_for = "its containers did not start"
        self.first_start_s = 0.0
        """How long the first start took, until a write had reached every node."""

    async def start(self, within_s: float) -> None:
        """Start the deployment, and wait until all nodes in the options have the marker. Raises NodeError."""
        began_s = time.monotonic()
        try:
            async with asyncio.timeout(within_s):
                await self._cluster.start_containers()
                self._waiting_for = "no write through the URL has been acknowledged"
                await self._write_marker()
                while missing := [name for name in self._named_nodes if not await self.is_node(name)]:
                    self._waiting_for = (
                        f"a write did not appear on {missing[0]}: {self._problems[missing[0]]}"
                    )
                    await self._refuse_crashed([self._cluster.containers[name] for name in missing])
                    await asyncio.sleep(_POLL_S)
                    await self._refresh_marker()
                self.first_start_s = time.monotonic() - began_s
                await self._wait_for_jobs()
        except TimeoutError:
            raise await self._cluster.explain(
                f"the deployment was not ready after {within_s:g} s (--set ready_s=N), because {self._waiting_for}"
            ) from None
        except NodeError as error:
            raise await self._cluster.explain(f"the deployment did not start: {error}") from None

    async def discover(self, clone_s: float) -> tuple[Compose, Sequence[str]]:
        """Return the options with the role of each container, and lines for the user. Call `start` first.

        A replica may take `clone_s` to copy the data. Raises NodeError if the roles remain unclear.
        """
        containers = self._cluster.containers
        await self._wait_for_replicas(clone_s)
        self._waiting_for = "Acked has not identified the primary and the proxies yet"
        connection, state = await self._retry_connect()
        await connection.close()
        nodes = [name for name in containers if name in self.ports]
        primaries = [name for name in nodes if await self.identity(name) == state.identity]
        if not primaries:
            reasons = "".join(f" {name}: {problem}." for name, problem in self._problems.items())
            raise await self._cluster.explain(
                "Acked cannot find the container of the primary. The URL's account must be able to log in to "
                f"every database node directly. You can name the nodes with --db-node.{reasons}"
            )
        proxies, others = await self._classify_containers(nodes)
        if failed := [name for name in others if not await containers[name].processes()]:
            raise await self._cluster.explain(
                f"the container {failed[0]} is not running. If it is not needed, give it a Compose profile."
            )
        if not self._named_nodes:
            for name in others:
                if await self._is_unready_server(name):
                    raise await self._cluster.explain(
                        f"the database server in {name} never became ready: {self._problems[name]}. "
                        f"If it is not a replica, add {' '.join(f'--db-node {node}' for node in nodes)}."
                    )
        discovered = replace(self._options, nodes=tuple(nodes), proxies=tuple(proxies), others=tuple(others))
        node_labels = [f"{name} (primary)" if name in primaries else name for name in nodes]
        roles = {
            f"{self.url.database.title} nodes": node_labels,
            "Proxies": discovered.proxies,
            "Other containers": others,
        }
        notes = [
            f"{name} runs a database server, but is not tested as a node: {self._problems[name]}"
            for name in others
            if name in self._problems and await self.servers(name)
        ]
        # With a single node, every failover would be "not applicable".
        if notes and len(nodes) < 2 and not self._named_nodes:
            raise await self._cluster.explain(
                f"{notes[0]}. If it is not a replica, add --db-node {nodes[0]}."
            )
        lines = (f"{role}: {', '.join(names)}" for role, names in roles.items() if names)
        return discovered, (*lines, *notes)

    async def find_managers(self) -> list[str]:
        """Return the containers that run a failover manager, or the coordination service of one."""
        managers = []
        coordinators = []
        for name, container in self._cluster.containers.items():
            commands = [program_of(pid)[1] for pid in await container.processes()]
            if any(map(self._is_manager, commands)):
                managers.append(name)
            elif self.url.database is not REDIS and any(map(_COORDINATOR.search, commands)):
                coordinators.append(name)
        self._managed.update(managers)
        # Without a manager that needs it, a coordination service belongs to the application.
        return managers + coordinators if managers else []

    async def observe_manager(self, name: str) -> ManagerState:
        """Return the state of the failover manager or the coordination service in a container."""
        pids = await self._manager_pids(name)
        if not pids:
            return ManagerState.NOT_RUNNING
        return ManagerState.LISTENING if listening_ports(pids) else ManagerState.RUNNING

    async def find_server(self, name: str) -> ServerProcess | None:
        """Return the process whose end shows that the server in a container has stopped, if it is running.

        If a manager runs beside the database, return the manager, because it may restart the database at any time.
        Sentinel never does that.
        """
        is_node = name in self._named_nodes
        is_database = is_node and (name not in self._managed or self.url.database is REDIS)
        pids = await self._cluster.containers[name].processes()
        if not is_database and name in self._managed:
            servers = await self._manager_pids(name)
        elif not is_database:
            servers = [pid for pid in pids if listening_ports([pid])]
        elif self.url.database is POSTGRESQL:
            # A crash recovery replaces every process except the one that listens.
            servers = [pid for pid in pids if _CHECKPOINTER.match(program_of(pid)[1])]
        else:
            servers = [pid for pid in pids if self.ports[name] in listening_ports([pid])]
        return ServerProcess(servers[0], is_database) if servers else None

    async def _manager_pids(self, name: str) -> list[int]:
        pids = []
        for pid in await self._cluster.containers[name].processes():
            program, command = program_of(pid)
            if program in (*INIT_PROGRAMS, *_SHELLS):  # a wrapper names the manager in its own command line
                continue
            if self._is_manager(command) or _COORDINATOR.search(command):
                pids.append(pid)
        return pids

    async def find_proxy_ports(self, name: str) -> list[int]:
        """Return the ports on which a container forwards connections to a database node."""

        async def forwards(port: int) -> bool:
            try:
                await describe_once(self.connect_through(name, port), ANSWER_S)
            except Exception:  # a driver may raise anything if the port uses another protocol
                return False
            return True

        ports = sorted(listening_ports(await self._cluster.containers[name].processes()))
        return list(itertools.compress(ports, await together(map(forwards, ports))))

    async def describe_untested(self) -> list[str]:
        """Return a sentence for each container that has a database server, but is not a node."""
        return [
            f"{name} has a database server, but is not tested as a node."
            for name in self._options.others or ()
            if await self.servers(name) or await self._is_unready_server(name)
        ]

    async def find_logs(self) -> None:
        """Follow the log files of each database that does not log to its container's output.

        If a log is in neither place, the run cannot pass, because it could miss a crash.
        """
        for name in self._named_nodes:
            async for _ in polls(every_s=_POLL_S, within_s=_FIND_LOG_S):
                if await self._find_log(name):
                    break
            else:
                self._cluster.report_missing_log(name)

    async def _find_log(self, name: str) -> bool:
        if shows_running_server(await self._cluster.containers[name].log()):
            return True
        configured = None
        with contextlib.suppress(*ERRORS):  # the user may lack the privilege
            async with closing(self.connect_through(name, self.ports[name])) as connection:
                configured = await asyncio.wait_for(connection.locate_log(), ANSWER_S)
        return configured in _OUTPUTS or await self._cluster.follow_log_files(name, configured)

    async def recreate(self, *, data_discarded: bool) -> None:
        """Replace all containers, and create the clients' table if it is missing, as an application would.

        The set-up command might erase or restore data. It is therefore repeated only with `data_discarded`, and
        only after Acked has tried in vain to log in. Raises NodeError if the containers do not start.
        """
        await self._cluster.recreate_containers()
        try:
            await self._cluster.start_containers()
        except NodeError:
            # Compose gives up if a container depends on a server that fails. Recovery reports that server.
            await self._cluster.exits.drain()
            if not any(self._cluster.exits.exits.values()):
                raise
        setup_at_s = time.monotonic() + SETTLE_S / 2 if data_discarded and self._options.setup else math.inf
        with contextlib.suppress(TimeoutError):  # the run's recovery phase reports what is wrong
            async with asyncio.timeout(2 * SETTLE_S):
                async for _ in polls(every_s=_POLL_S):
                    if await self._has_failed_server():
                        return
                    with contextlib.suppress(*ERRORS):
                        if time.monotonic() > setup_at_s:
                            await self._cluster.run_setup()
                            setup_at_s = math.inf
                        connection, _ = await self.connect()
                        async with closing(connection), asyncio.timeout(5 * ANSWER_S):
                            await connection.create_table()
                            return

    async def connect(self) -> tuple[Connection, ServerState]:
        """Connect to the first of the URL's hosts that leads to a writable server. Raises OperationFailed."""
        problems = []
        for container, port in self._hosts:
            try:
                if container.held_down:  # for an application, its name would not resolve
                    raise NodeError("the container is stopped")
                async with asyncio.timeout(CONNECT_S if self._hosts[1:] else ANSWER_S):
                    return await self._connect_to_writer(container.address, port)
            except ERRORS as error:
                problems.append(f"{container.name}:{port}: {describe_error(error)}")
        raise OperationFailed("; ".join(problems))

    def redirect(self, node: str) -> None:
        """Make the URL lead straight to a node that Acked has promoted."""
        container = self._cluster.containers[node]
        self._hosts = [(container, self.ports[node])]
        self.url.promoted_address = container.address

    async def wait_until_settled(self) -> bool:
        """Wait until replication has not changed for `settle_s`. Return False after five times as long.

        A manager may refuse to fail over until it has seen a healthy replica for some seconds.
        """
        settle_s = self._options.settle_s
        before = None
        began_s = changed_s = time.monotonic()
        while len(self.ports) > 1 and time.monotonic() < changed_s + settle_s:
            if time.monotonic() > began_s + 5 * settle_s:
                return False
            await asyncio.sleep(_POLL_S)
            replication = await together(map(self._describe_replication, self.ports))
            if replication != before or None in replication:
                before = replication
                changed_s = time.monotonic()
        return True

    async def describe_wait(self) -> str:
        """Return why `start` or `discover` has not returned yet, and which containers keep crashing."""
        reasons = [self._waiting_for]
        for name, container in self._cluster.containers.items():
            if (restarts := await container.restarts()) > 1:
                reasons.append(
                    f"{name} has exited {restarts} times: {(await container.log('--tail=1')).strip()}"
                )
        return self._cluster.mask("; ".join(reasons))

    def connect_through(self, proxy: str, port: int) -> Connection:
        """Return a connection to a port of a proxy, even if the URL does not name it."""
        return self.url.database.connect(self.url, self._cluster.containers[proxy].address, port)

    def connect_directly(self, node: str) -> Connection:
        """Return a connection that bypasses the proxies. Clients must not write through it."""
        if node not in self.ports:
            raise NodeError(f"{node} has not started")
        return self.url.database.connect(self.url, self._cluster.containers[node].address, self.ports[node])

    async def peek(self, node: str, keys: Sequence[str]) -> Reply:
        """Read the workload's keys directly from a node. Raises one of ERRORS."""
        async with closing(self.connect_directly(node)) as connection:
            if self.program:
                return await self.program.peek(cast(SqlClient, connection))
            return await connection.peek(keys)

    async def servers(self, name: str) -> list[int]:
        """Return the pids of the database server in a container, or all pids of a node with an unknown server."""
        programs = {pid: program_of(pid) for pid in await self._cluster.containers[name].processes()}
        server_pids = [
            pid
            for pid, (program, command) in programs.items()
            if program in self.url.database.programs
            and "[sentinel]" not in command
            and "--sentinel" not in command
        ]
        if not server_pids and name in self._named_nodes:
            return list(programs)
        return server_pids

    async def is_node(self, name: str) -> bool:
        """Return whether a container's own server has returned the marker."""
        if name not in self.ports:
            container = self._cluster.containers[name]
            usual = self.url.database.port
            ports = listening_ports(await self.servers(name))
            if port := await self._find_marker(container, [usual] if usual in ports else ports):
                self.ports[name] = port
        return name in self.ports

    async def _classify_containers(self, nodes: Sequence[str]) -> tuple[list[str], list[str]]:
        """Return the proxies and the other long-running containers. Sidecars and nodes are in neither list."""
        containers = self._cluster.containers
        node_hosts = {containers[name].service.host for name in nodes}
        running = [
            container
            for container in containers.values()
            if container.address and await container.state() != "finished"
        ]
        candidates = [container for container in running if container.service.host not in node_hosts]
        proxies = [container for container in candidates if await self._is_proxy(container)]
        proxy_hosts = {proxy.service.host for proxy in proxies}
        others = [
            container.name
            for container in candidates
            if container.name == container.service.host and container.name not in proxy_hosts
        ]
        return [proxy.name for proxy in proxies], others

    async def _connect_to_writer(self, address: str, port: int) -> tuple[Connection, ServerState]:
        if self.url.sentinel:
            host, port = await self.url.ask_sentinel(address, port)
            try:
                address = self._cluster.resolve(host)[0].address
            except UsageError:
                raise NodeError(f"Sentinel names the master {host}, which is not a container") from None
        connection = self.url.database.connect(self.url, address, port)
        try:
            state = await connection.describe()
            if not state.writable:
                raise NodeError("the server is read-only")
        except BaseException:
            await connection.close()
            raise
        return connection, state

    async def _retry_connect(self) -> tuple[Connection, ServerState]:
        async for deadline in polls(every_s=_POLL_S, within_s=SETTLE_S):
            if deadline.passed:
                break
            with contextlib.suppress(OperationFailed):  # a load balancer may choose a replica
                return await self.connect()
        raise await self._cluster.explain(
            "the deployment stopped accepting writes before Acked had injected a fault"
        )

    async def _write_marker(self) -> None:
        """Repeat the set-up command until it succeeds, and then repeat a write until it is acknowledged."""
        needs_setup = bool(self._options.setup)
        refused_since_s = None
        async for _ in polls(every_s=_POLL_S):
            try:
                if needs_setup:
                    await self._cluster.run_setup()
                    needs_setup = False
                await self._mark()
                return
            except ERRORS as error:
                what = (
                    "the set-up command did not succeed"
                    if needs_setup
                    else "no write through the URL succeeded"
                )
                self._waiting_for = f"{what}: {describe_error(error)}"
            if LOGIN_REFUSED.search(self._waiting_for) and not needs_setup:
                refused_since_s = refused_since_s or time.monotonic()
                if time.monotonic() > refused_since_s + SETTLE_S:
                    raise NodeError(f"the URL's user name or password is wrong, and {self._waiting_for}")
            await self._refuse_crashed([container for container, _ in self._hosts])

    async def _mark(self) -> None:
        """Write a new marker, unless the URL leads to a server with the current one. Raises one of ERRORS."""
        connection, state = await self.connect()
        async with closing(connection), asyncio.timeout(5 * ANSWER_S):
            if state.identity == self._marked_server:
                return
            with contextlib.suppress(OperationFailed):  # the table does not exist
                if self._marker and (await connection.peek([self._marker])).value[0]:
                    return
            # A row that a replica already has would stop row-based replication, so each marker has a new key.
            marker = f"acked-marker-{time.monotonic_ns()}"
            await connection.create_table()
            await connection.append(marker, 1)
        self._marker = marker
        self._marked_server = state.identity
        self.ports.clear()

    async def _refresh_marker(self) -> None:
        """Write the marker again if necessary, because a writable replica may be ready before its primary."""
        with contextlib.suppress(*ERRORS):
            await self._mark()

    async def _refuse_crashed(self, needed: Sequence[Container]) -> None:
        """Raise NodeError if a container has exited for good, or if it crashes at every start.

        A container may crash until the server that it depends on is ready, so this is tolerated while one starts.
        """
        for container in needed:
            if await container.processes():
                continue
            state = await container.state()
            if state.startswith("exited"):
                raise NodeError(f"the container {container.name} {state}")
            if (restarts := await container.restarts()) >= _MOST_RESTARTS:
                others = await together(map(self.servers, self._cluster.containers.keys() - {container.name}))
                if all(listening_ports(pids) for pids in others if pids):
                    raise NodeError(f"the container {container.name} has exited at each of {restarts} starts")

    def _is_manager(self, command: str) -> bool:
        """Return whether a command line runs a manager of this database. A Sentinel may belong to a cache."""
        manager = MANAGER.search(command)
        is_sentinel = bool(manager and manager[2])
        if self.url.database is REDIS:
            return is_sentinel
        return bool(manager or _MANAGER_SERVICE.search(command)) and not is_sentinel

    async def _has_failed_server(self) -> bool:
        """Return whether the container of a node has exited for good, or crashes at every start."""
        try:
            await self._refuse_crashed([self._cluster.containers[name] for name in self._named_nodes])
        except NodeError:
            return True
        return False

    async def _describe_replication(self, node: str) -> object:
        with contextlib.suppress(*ERRORS):
            async with closing(self.connect_directly(node)) as connection, asyncio.timeout(5 * ANSWER_S):
                return await connection.describe(), await connection.describe_replication()
        return None

    async def _wait_for_jobs(self) -> None:
        """Wait for the containers that had finished during discovery, because they may configure the servers."""
        if (others := self._options.others) is None:
            return
        lasting = (*self._named_nodes, *self._options.proxies, *others)
        hosts = {container.service.host for name in lasting for container in self._cluster.resolve(name)}
        for other in self._cluster.containers.values():
            async for _ in polls(every_s=_POLL_S):
                if not other.address or other.service.host in hosts or await other.state() == "finished":
                    break
                self._waiting_for = (
                    f"the container {other.name} did not finish; if it is new in the Compose file, remove "
                    "`nodes`, `proxies` and `others` from the scenario's field `compose`"
                )

    async def _wait_for_replicas(self, clone_s: float) -> None:
        """Wait for further nodes. By default, pg_basebackup waits for a checkpoint that outlasts `SETTLE_S`."""
        started_s = active_s = time.monotonic()
        async for _ in polls(every_s=_POLL_S):
            if not await self._look_for_nodes() or time.monotonic() >= active_s + SETTLE_S:
                return
            possible_replicas = (
                () if self._named_nodes else self._cluster.containers.keys() - self.ports.keys()
            )
            for name in possible_replicas:
                pids = await self._cluster.containers[name].processes()
                if any(program_of(pid)[0] in CLONE_PROGRAMS for pid in pids):
                    active_s = time.monotonic()
                    self._waiting_for = f"{name} is copying the data"
                if active_s > started_s + clone_s:
                    raise await self._cluster.explain(
                        f"{name} was still copying data after {clone_s:g} s (--set ready_s=N). "
                        "If it is not a replica, name the nodes with --db-node."
                    )

    async def _look_for_nodes(self) -> bool:
        """Look for the marker, and return whether another container may still become a node or finish."""
        containers = self._cluster.containers
        await self._refresh_marker()
        await together(map(self.is_node, self._named_nodes or containers))
        ports = {name: listening_ports(await container.processes()) for name, container in containers.items()}
        node_ports = {port for name in self.ports for port in ports[name]}
        for name in containers.keys() - self.ports.keys():
            # A replica that is being cloned listens on no port, or only on the port of its failover manager.
            resembles_node = not ports[name] or ports[name] & node_ports or await self.servers(name)
            if (
                resembles_node
                and await containers[name].state() != "finished"
                and not await self._is_proxy(containers[name])
            ):
                self._waiting_for = f"{name} may still become a replica, which can take {SETTLE_S:g} s"
                return True
        return False

    async def _is_unready_server(self, name: str) -> bool:
        """Return whether a container without the marker has a server that is unstarted, starting or a replica."""
        containers = self._cluster.containers
        if servers := await self.servers(name):
            ports = listening_ports(servers)
            if not ports:
                return True
            with contextlib.suppress(*ERRORS):
                connection = self.url.database.connect(self.url, containers[name].address, min(ports))
                return not (await describe_once(connection, ANSWER_S)).writable
            return bool(STARTING.search(self._problems[name]))
        pids = await containers[name].processes()
        # Sentinel and proxies may use the same script as the nodes, but they listen on other ports.
        node_ports = [listening_ports(await containers[node].processes()) for node in self.ports]
        ports = listening_ports(pids)
        if ports and all(map(ports.isdisjoint, node_ports)):
            return False
        return any(starts_server(script_of(pid), self.url.database.programs) for pid in pids)

    async def _is_proxy(self, container: Container) -> bool:
        if container.name == CLIENTS:  # no machine can have this name
            return True
        if any(container in self._cluster.resolve(name) for name in self._options.proxies):
            return True
        if await self.servers(container.name):
            return False
        return bool(await self._find_marker(container, listening_ports(await container.processes())))

    async def identity(self, node: str) -> str | None:
        """Return the identity of a node's server, or None if it does not answer."""
        with contextlib.suppress(*ERRORS):
            return (await describe_once(self.connect_directly(node))).identity
        return None

    async def _find_marker(self, container: Container, ports: Collection[int]) -> int | None:
        """Return the first port of a container from which the marker can be read."""
        self._problems[container.name] = "no database server accepts connections"
        for port in sorted(ports):
            try:
                connection = self.url.database.connect(self.url, container.address, port)
                async with closing(connection), asyncio.timeout(ANSWER_S):
                    if (await connection.peek([self._marker])).value[0]:
                        return port
                self._problems[container.name] = "it does not have the data that was written through the URL"
            except Exception as error:  # a driver may raise anything if the port uses another protocol
                self._problems[container.name] = describe_error(error)
        return None


def starts_server(script: str, programs: Sequence[str]) -> bool:
    """Return whether a shell script runs one of the server `programs`, as opposed to naming a user or a host."""
    names = "|".join((*programs, *_WRAPPERS))
    command = rf"""{_COMMAND_START}[ \t]*["']?([\w$/.{{}}-]*/)?({names})(\.py)?(?=["')\s;]|$)(?!.*sentinel)"""
    return bool(re.search(command, _NOT_COMMANDS.sub("", script), re.MULTILINE))


@contextlib.asynccontextmanager
async def closing(connection: Connection) -> AsyncIterator[Connection]:
    """Close a connection at the end of the block."""
    try:
        yield connection
    finally:
        await connection.close()


async def describe_once(connection: Connection, timeout_s: float = 5 * ANSWER_S) -> ServerState:
    """Return the state of a server, and close the connection. Raises one of ERRORS."""
    async with closing(connection), asyncio.timeout(timeout_s):
        return await connection.describe()


def describe_error(error: Exception) -> str:
    """Return a driver's error as one line."""
    return " ".join(str(error).split()) or "no answer"
