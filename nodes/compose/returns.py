"""Waits for the servers of a deployment after the faults, and describes those that do not return.

A *server* is the container of a database node, of a failover manager or of a proxy. It has *returned* if it does
its work again. `ReturnWatch` has three waits, which are called in this order:

1. `wait_for_servers`: every server must run, and every node must answer.
2. `wait_for_replicas`: every replica must show a write that was acknowledged after the faults.
3. `wait_for_proxies`: every proxy must forward a connection to a node.

All three use the loop `_poll`, each with its own `_observe_*` method. That method returns None for a server that
has returned. Otherwise it returns a `Lapse`, which holds the `Absence` to report and says whether it is *final*,
that is, whether to stop waiting for this server. `_is_decided` ends the loop, usually when all lapses are final.
The limits derive from the scenario's `recovery_s`.

A server that runs but does not answer is *silent*. If something other than a defect of the server could explain
an absence, the observation says so in `Absence.other_cause` or, for an overloaded host, in `Absence.shortage`.

Acked helps only as an operator would. It starts a failed container that has no restart policy, and it runs the
deployment's command `rejoin` for a node that has not returned by itself.

A wait ends early only if waiting cannot help, as with a server that panics at every start. It is extended while a
server makes progress. Some nodes are *exempt*, and cause only a warning:

- A node whose disk was erased, unless `rejoin` is declared. The deployment may have no way to rebuild it.
- A node that stays down after an error of its disk, unless `rejoin` is declared.
- The replicas after a failover by Acked's operator, because their containers still refer to the old primary.

For example, a recreated MySQL replica has a new host name, so it cannot find its relay log. It answers after 5 s,
but lacks the last write, and reports that its threads have stopped. No other process runs that could start them,
so Acked reports the replica after another 10 s instead of waiting for `recovery_s`.
"""

import asyncio
import contextlib
import re
import time
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from harness.api import NodeError, together
from harness.api.compose import Compose
from harness.api.deployed_system import RecoveryWait
from harness.api.machine import UnexpectedExit
from harness.api.server_failures import (
    EXITS,
    FAILED_START,
    START_FACTOR,
    TIMED_OUT,
    Absence,
    AbsenceKind,
    was_stopped_by_signal,
)
from harness.api.servers import ANSWER_S
from harness.tasks import polls
from nodes.backends.exit_reasons import find_last_error
from nodes.compose.backend import ComposeCluster
from nodes.compose.container import listening_ports, program_of, transferred_bytes, working_directory
from nodes.compose.discovery import (
    CLONE_PROGRAMS,
    INIT_PROGRAMS,
    STARTING,
    Deployment,
    ManagerState,
    closing,
    describe_error,
    describe_once,
)
from nodes.compose.protocols import ERRORS, LOGIN_REFUSED, Link

STABLE_S = 10.0
"""How long a state must last before Acked relies on it. After this time, Docker counts a start as successful."""

_POLL_S = 1.0
_RESTART_S = 3.0
"""The pause before Acked starts a container that has no restart policy."""

_LINK_SAMPLES = 9
"""The majority of this many polls decides, because a failing connection may work for a moment at each attempt."""

_BUSY_BYTES = 1 << 16
"""A process makes progress if it reads and writes this much between two polls."""

_ABOUT_REPLICATION = re.compile(r"replica|slave|master|primary|relay|\bWAL\b|timeline|wsrep", re.IGNORECASE)
_SEVERE = re.compile(r"\b(ERROR|FATAL|PANIC)\b|\d # ")
_REFUSED = re.compile(
    rf"{LOGIN_REFUSED.pattern}|FATAL: |Unknown database|Too many connections|is blocked|not allowed"
)
"""Matches the errors with which a working server refuses a connection."""
_VARIABLE_WORDS = re.compile(r"\b\w*\d\w*")


class Write(NamedTuple):
    """An acknowledged append."""

    key: str
    element: int


class Lapse(NamedTuple):
    """One observation of a server that has not returned. `final` means that waiting any longer cannot help."""

    absence: Absence
    final: bool = False


Observe = Callable[[str, RecoveryWait], Awaitable[Lapse | None]]
"""Observes one server, and returns None if it has returned."""


class Progress:
    """Notices when a node logs a new kind of line, reads or writes its files, or shows more writes."""

    def __init__(self, now_s: float) -> None:
        self.advanced_s = now_s
        """When the node last made progress."""
        self._failed_starts_s: dict[str, float] = {}
        """When each of the log's reports of a failed start was first seen."""
        self._kinds_of_lines: set[str] = set()
        self._transferred: Mapping[int, int] = {}
        self._writes = 0

    def record_lines(self, lines: Sequence[str], now_s: float) -> None:
        """Record the end of the log. A line that differs from an earlier one only in its numbers is not new."""
        kinds = {_VARIABLE_WORDS.sub("", line) for line in lines}
        if not kinds <= self._kinds_of_lines:
            self.advanced_s = now_s
        self._kinds_of_lines |= kinds
        for line in filter(FAILED_START.search, lines):
            self._failed_starts_s.setdefault(line, now_s)

    def keeps_failing(self, since_s: float) -> bool:
        """Return whether the log shows the failed starts of a crash loop, and a new one after `since_s`."""
        return len(self._failed_starts_s) >= EXITS and max(self._failed_starts_s.values()) > since_s

    def record_transfers(self, transferred: Mapping[int, int], now_s: float) -> None:
        """Record how many bytes each process has read and written."""
        for pid in transferred.keys() & self._transferred.keys():
            if transferred[pid] - self._transferred[pid] >= _BUSY_BYTES:
                self.advanced_s = now_s
        self._transferred = transferred

    def record_writes(self, writes: int, now_s: float) -> None:
        """Record how many of the clients' writes the node has."""
        if writes > self._writes:
            self.advanced_s = now_s
            self._writes = writes


class ReturnWatch:
    """Observes the servers of a running deployment. `keys` are the keys that clients have written so far."""

    def __init__(
        self, options: Compose, deployment: Deployment, cluster: ComposeCluster, keys: Collection[str]
    ) -> None:
        self._options = options
        self._deployment = deployment
        self._cluster = cluster
        self._keys = keys
        self.fenced = ""
        """The old primary that Acked's operator has fenced."""
        self._data_directories: dict[str, Path] = {}
        self._started_without_primary_s: dict[str, float] = {}
        """When each replica was started, if it had its data and the primary was down."""
        self._wait_began_s = 0.0
        """When the current wait began. `_poll` resets this and the next four attributes for each wait."""
        self._progress: dict[str, Progress] = {}
        self._last_present_s: dict[str, float] = {}
        """The last time in the current wait at which nothing was wrong with each server."""
        self._link_samples = defaultdict[str, deque[bool]](lambda: deque(maxlen=_LINK_SAMPLES))
        """Whether each replica reported a working connection in the last polls."""
        self._last_trying_s: dict[str, float] = {}
        """The last time at which each replica had not stopped trying to replicate."""
        self._restarted: set[str] = set()
        """The failed containers that Acked has started again."""
        self._given_up: set[str] = set()
        """The exempt nodes for which Acked has already waited in vain."""
        self._manager_states: dict[str, ManagerState] = {}
        """The state of each container's manager before the faults."""
        self._proxy_ports: dict[str, Sequence[int]] = {}
        """The ports on which each proxy forwarded connections before the faults."""
        self._absent_servers: Collection[str] = ()
        """The servers that had not returned at the end of `wait_for_servers`."""

    async def survey(self, managers: Sequence[str], proxies: Sequence[str]) -> None:
        """Record how the managers and the proxies work before the faults, because they must do so afterwards."""
        for name in managers:
            self._manager_states[name] = await self._deployment.observe_manager(name)
        for name in proxies:
            if ports := await self._deployment.find_proxy_ports(name):
                self._proxy_ports[name] = ports

    async def locate_data(self) -> None:
        """Find the data directory of each node. The servers must be running."""
        for node in self._options.nodes:
            pids = await self._deployment.servers(node)
            directory = working_directory(pids[0]) if pids else None
            path = self._cluster.host_path(node, directory) if directory else None
            if path:
                self._data_directories[node] = path

    def note_start(self, node: str, stopped_primary: str | None) -> None:
        """Record that Acked is about to start a node. `stopped_primary` is the primary, if that is down."""
        self._started_without_primary_s.pop(node, None)
        if node == stopped_primary:
            self._started_without_primary_s.clear()
        elif stopped_primary and self._has_data(node):
            self._started_without_primary_s[node] = time.monotonic()

    async def find_erased_replicas(self, primary: str) -> Sequence[Absence]:
        """Return the replicas if all are silent, and have deleted their data since the primary went down."""
        absences = []
        for node in self._options.nodes:
            if node in (primary, self.fenced):
                continue
            waited_s = time.monotonic() - self._started_without_primary_s.get(node, time.monotonic())
            is_faulty = self._cluster.containers[node].held_down or self._cluster.machines[node].erased
            if waited_s < STABLE_S or is_faulty:
                return ()
            if self._has_data(node) or await self._deployment.identity(node):
                return ()
            reason = f"it deleted its data when it started, and cannot replace {primary}"
            if error := find_last_error(await self._cluster.exits.recent_lines(node)):
                reason += f" ({self._cluster.exits.quote(error)})"
            absences.append(Absence(node=node, kind=AbsenceKind.SILENT, waited_s=waited_s, reason=reason))
        return absences

    async def wait_for_servers(self, wait: RecoveryWait) -> Sequence[Absence]:
        """Wait until all servers and managers run and all nodes answer, and return those that do not."""
        names = [name for name, node in self._cluster.exits.servers.items() if node != self.fenced]
        absences = await self._poll_and_rejoin(names, self._observe_server, wait)
        self._absent_servers = absences.keys()
        for name in sorted(self._restarted - absences.keys()):
            wait.warn(f"{name} returned only after Acked had started it again. Give it a restart policy.")
        return self._warn_and_drop_exempt(self._attribute_to_peers(absences, wait), wait)

    async def wait_for_replicas(
        self, replicas: Sequence[str], write: Write | None, wait: RecoveryWait
    ) -> Sequence[Absence]:
        """Wait until the replicas show a write that was acknowledged after the faults. Return those that do not.

        If no write was acknowledged, wait only for the replicas that report a broken connection.
        """
        replicas = [node for node in replicas if node not in self._given_up]
        observe = partial(self._observe_replica, write)
        return self._warn_and_drop_exempt(await self._poll_and_rejoin(replicas, observe, wait), wait)

    async def wait_for_proxies(self, wait: RecoveryWait) -> Sequence[Absence]:
        """Wait until each proxy forwards a connection, and return those that do not. Call this last.

        A proxy may lead only to a node that has not returned, so nothing is required of it in that case.
        """
        if self.fenced or self._given_up or self._absent_servers:
            return ()
        absences = await self._poll(list(self._proxy_ports), self._observe_proxy, wait)
        return self._warn_and_drop_exempt(absences, wait)

    async def _poll_and_rejoin(
        self, names: Sequence[str], observe: Observe, wait: RecoveryWait
    ) -> dict[str, Absence]:
        """Wait for the servers. If the command `rejoin` is declared, run it for absent nodes and wait again."""
        absences = await self._poll(names, observe, wait)
        absent_nodes = [name for name in absences if name in self._options.nodes]
        if not (self._options.rejoin and absent_nodes):
            return absences
        rejoin_errors = {}
        for node in absent_nodes:
            try:
                async with asyncio.timeout(wait.recovery_s):
                    await self._cluster.run_rejoin(node)
            except (NodeError, TimeoutError) as error:
                rejoin_errors[node] = self._cluster.exits.quote(str(error) or "it timed out")
        absences = await self._poll(names, observe, wait)
        for node in absent_nodes:
            if node not in absences:
                wait.warn(f"{node} rejoined only after Acked had run the command of --rejoin.")
            elif node in rejoin_errors:
                cause = f"the failure of the command of --rejoin: {rejoin_errors[node]}"
                absences[node] = replace(absences[node], other_cause=cause)
        return absences

    async def _poll(self, names: Sequence[str], observe: Observe, wait: RecoveryWait) -> dict[str, Absence]:
        """Observe the servers repeatedly until the wait is decided, and return the absences of the last poll."""
        self._wait_began_s = time.monotonic()
        self._progress = defaultdict(lambda: Progress(self._wait_began_s))
        self._last_trying_s = {}
        self._last_present_s = {}
        self._link_samples.clear()
        async for _ in polls(every_s=_POLL_S):
            observed = zip(names, await together(observe(name, wait) for name in names), strict=True)
            lapses = {name: lapse for name, lapse in observed if lapse}
            self._last_present_s |= dict.fromkeys(set(names) - lapses.keys(), time.monotonic())
            if self._is_decided(lapses, wait):
                break
        return {name: lapse.absence for name, lapse in lapses.items()}

    def _is_decided(self, lapses: Mapping[str, Lapse], wait: RecoveryWait) -> bool:
        """Return whether the wait may end. It also ends if there are no lapses."""
        exited = self._select_required_exited({name: lapse.absence for name, lapse in lapses.items()})
        if any(absence.waited_s >= wait.recovery_s for absence in exited.values()):
            # The silent servers may be waiting for these, so their own limits do not matter.
            return all(lapses[name].final for name in exited)
        return all(lapse.final for lapse in lapses.values())

    def _select_required_exited(self, absences: Mapping[str, Absence]) -> dict[str, Absence]:
        """Return the absences of the servers that have exited and are not exempt."""
        return {
            name: absence
            for name, absence in absences.items()
            if absence.kind is AbsenceKind.EXITED and not self._find_exemption(name, absence)
        }

    async def _observe_server(self, name: str, wait: RecoveryWait) -> Lapse | None:
        """Require that the container runs, that a node in it answers, and that a manager in it works.

        A container that has exited recently may be in a crash loop, even if it is running at the moment.
        """
        container = self._cluster.containers[name]
        running = bool(await container.processes())
        await self._cluster.exits.drain()
        exits = self._cluster.exits.exits[name]
        just_exited = bool(exits) and time.monotonic() - exits[-1].at_ns / 1e9 < STABLE_S
        if not running:
            return await self._observe_exited(name, wait)
        if name not in self._options.nodes:
            if just_exited:
                return await self._observe_exited(name, wait)
            return await self._observe_manager(name, wait)
        try:
            await describe_once(self._deployment.connect_directly(name))
        except ERRORS as error:
            if just_exited:
                return await self._observe_exited(name, wait)
            return await self._observe_silent(name, describe_error(error), wait)
        return await self._observe_manager(name, wait)

    async def _observe_manager(self, name: str, wait: RecoveryWait) -> Lapse | None:
        """Require that a manager runs, and listens if it did before the faults. Acked cannot query a manager."""
        if name not in self._manager_states:
            return None
        state = await self._deployment.observe_manager(name)
        if state >= self._manager_states[name]:
            return None
        lapse = await self._observe_silent(name, "", wait)
        lapse = lapse._replace(absence=replace(lapse.absence, kind=AbsenceKind.NO_MANAGER))
        problem = "it is not running" if state is ManagerState.NOT_RUNNING else "it listens on no port"
        return _with_problem(lapse, problem)

    async def _observe_proxy(self, name: str, wait: RecoveryWait) -> Lapse | None:
        """Require that one of the ports that worked before the faults leads to a node."""
        ports = self._proxy_ports[name]
        errors = []
        for port in ports:
            try:
                await describe_once(self._deployment.connect_through(name, port))
            except ERRORS as error:
                errors.append(error)
            else:
                return None
        lapse = await self._observe_silent(name, "", wait)
        if listening_ports(await self._cluster.containers[name].processes()).isdisjoint(ports):
            return _with_problem(lapse, f"the proxy does not listen on the port {ports[0]}")
        if all(isinstance(error, TimeoutError) or TIMED_OUT.search(str(error)) for error in errors):
            return _with_problem(lapse, f"the proxy does not answer on the port {ports[0]}")
        cause = f"that the proxy runs, but reaches no node: {self._cluster.exits.quote(describe_error(errors[0]))}"
        return lapse._replace(absence=replace(lapse.absence, other_cause=cause))

    async def _observe_exited(self, name: str, wait: RecoveryWait) -> Lapse:
        """Describe a container that is down or has just exited. Start it if it has failed and stays down."""
        exit_watch = self._cluster.exits
        container = self._cluster.containers[name]
        state = await container.state()
        exits = exit_watch.exits[name]
        absence = Absence(
            node=exit_watch.servers[name], kind=AbsenceKind.EXITED, waited_s=self._waited_s(name)
        )
        if state == "created":
            cause = "that Compose did not start it, because a container that it depends on had failed"
            return Lapse(replace(absence, kind=AbsenceKind.SILENT, other_cause=cause), final=True)
        if state == "finished" or state.startswith("exited"):
            # Starting a server that has fenced itself could cause a split brain.
            if not (exits and self._has_failed(exits[-1])):
                cause = "an exit by design. If an operator would start the node, give that step as --rejoin"
                return Lapse(replace(absence, other_cause=cause), final=absence.waited_s >= STABLE_S)
            if time.monotonic() - exits[-1].at_ns / 1e9 >= _RESTART_S:
                self._restarted.add(name)
                await container.start()
        return self._assess_crash_loop(absence, exits, wait)

    def _has_failed(self, ending: UnexpectedExit) -> bool:
        """Return False for a successful exit, a stop from outside, or an exit that is declared as intended."""
        if ending.status == 0 or was_stopped_by_signal(ending):
            return False
        return not self._cluster.exits.is_intended(ending.last_line)

    def _assess_crash_loop(
        self, absence: Absence, exits: Sequence[UnexpectedExit], wait: RecoveryWait
    ) -> Lapse:
        """Decide whether a server that is restarted after each exit has had enough chances.

        It is in a crash loop if it has exited `EXITS` times, and at least once during this wait. Repeated
        crashes are final at once. Other exits are attributed to the server only if they continue for `limit_s`.
        """
        last_exit_after_s = exits[-1].at_ns / 1e9 - self._wait_began_s if exits else -1.0
        is_looping = len(exits) >= EXITS and last_exit_after_s >= 0
        if is_looping and all(ending.crashed_by for ending in exits[-EXITS:]):
            return Lapse(absence, final=True)
        # A server with peers may exit until they have finished a failover.
        has_peers = len(self._cluster.exits.servers.keys() - set(self._options.proxies)) > 1
        limit_s = wait.recovery_s / 2 if has_peers else wait.recovery_s / 4
        if not is_looping or last_exit_after_s < limit_s:
            cause = "that Docker had not restarted the container often enough; try a longer recovery_s"
            return Lapse(replace(absence, other_cause=cause), final=absence.waited_s >= 2 * wait.recovery_s)
        if TIMED_OUT.search(exits[-1].last_line):
            absence = replace(absence, shortage=wait.find_shortage(absence.waited_s))
        return Lapse(absence, final=absence.waited_s >= 2 * limit_s)

    async def _observe_silent(self, node: str, error: str, wait: RecoveryWait) -> Lapse:
        """Describe a server that runs but does not work. `error` is from the attempt to connect, or is empty."""
        lines = await self._cluster.exits.recent_lines(node)
        self._progress[node].record_lines(lines, time.monotonic())
        await self._sample_transfers(node)
        reason = self._cluster.exits.quote(find_last_error(lines) or error)
        absence = Absence(node=node, kind=AbsenceKind.SILENT, waited_s=self._waited_s(node), reason=reason)
        if self._find_exemption(node, absence):
            return Lapse(absence, final=absence.waited_s >= wait.recovery_s)
        if _REFUSED.search(error) and not STARTING.search(error):
            cause = f"that it runs, but refuses Acked's connections: {self._cluster.exits.quote(error)}"
            return Lapse(replace(absence, other_cause=cause), final=absence.waited_s >= wait.recovery_s)
        limit_s = max(wait.recovery_s, START_FACTOR * self._deployment.first_start_s)
        return self._apply_limit(absence, limit_s, wait)

    async def _observe_replica(self, write: Write | None, node: str, wait: RecoveryWait) -> Lapse | None:
        """Require that a replica shows `write`. Without a write, it must not report a broken link.

        The *link* is the replica's connection to the primary, as the replica describes it.
        """
        if write and await self._has_write(node, write):
            return None
        link = await self._ask_link(node)
        if write is None and (link is None or link.working):
            return None
        now_s = time.monotonic()
        if not (link and link.stopped):
            self._last_trying_s[node] = now_s
        self._link_samples[node].append(bool(link and link.working))
        await self._sample_transfers(node)
        absence = Absence(
            node=node,
            kind=AbsenceKind.NOT_REPLICATING,
            waited_s=self._waited_s(node),
            reason=await self._explain_link(node, link),
        )
        if self._find_exemption(node, absence):
            return Lapse(absence, final=absence.waited_s >= STABLE_S)
        stopped_s = now_s - self._last_trying_s.get(node, self._wait_began_s)
        # A replica that has stopped trying gets `recovery_s` only if some other process could restart it.
        if stopped_s >= STABLE_S and (absence.waited_s >= wait.recovery_s or await self._is_unattended()):
            return Lapse(absence, final=True)
        limit_s = max(wait.recovery_s, self._deployment.url.database.reconnect_s)
        lapse = self._apply_limit(absence, limit_s, wait)
        if self._link_samples[node].count(True) > _LINK_SAMPLES / 2:
            cause = "a slow or delayed replica, because it reports a working connection"
            return lapse._replace(absence=replace(lapse.absence, other_cause=cause))
        return lapse

    def _apply_limit(self, absence: Absence, limit_s: float, wait: RecoveryWait) -> Lapse:
        """Give up after `limit_s`. Wait twice as long if the node makes progress or the host is overloaded."""
        if absence.waited_s < limit_s:
            return Lapse(absence)
        if time.monotonic() - self._progress[absence.node].advanced_s < limit_s / 2:
            absence = replace(absence, other_cause="a slow server, because it was still making progress")
        absence = replace(absence, shortage=wait.find_shortage(absence.waited_s))
        explained = bool(absence.other_cause or absence.shortage)
        return Lapse(absence, final=not explained or absence.waited_s >= 2 * limit_s)

    def _attribute_to_peers(self, absences: Mapping[str, Absence], wait: RecoveryWait) -> dict[str, Absence]:
        """Adjust the absences of servers that may only be waiting for each other. The first match applies.

        - If an exempt server is absent, it becomes the possible cause of every absence.
        - If servers have exited, only they are returned, and the others cause a warning.
        - If a manager keeps starting every node in vain, these nodes count as exited.
        - If all of several nodes are absent, the possible cause is that they wait for each other.
        """
        if exempt := [name for name, absence in absences.items() if self._find_exemption(name, absence)]:
            cause = f"that {', '.join(exempt)} did not return"
            return {name: replace(absence, other_cause=cause) for name, absence in absences.items()}
        if exited := self._select_required_exited(absences):
            for name in sorted(absences.keys() - exited.keys()):
                wait.warn(f"{name} did not answer while {', '.join(exited)} was down.")
            return exited
        not_answering = {
            name for name, absence in absences.items() if absence.kind is not AbsenceKind.NO_MANAGER
        }
        halfway_s = self._wait_began_s + wait.recovery_s / 2
        looping = [name for name in not_answering if self._progress[name].keeps_failing(halfway_s)]
        if looping and set(looping) == set(self._options.nodes):
            # Each start reads files again, which is no progress.
            return {
                name: replace(absences[name], kind=AbsenceKind.EXITED, other_cause="")
                for name in self._options.nodes
            }
        if len(self._options.nodes) > 1 and not_answering.issuperset(self._options.nodes):
            cause = "that the nodes wait for each other"
            return {name: replace(absence, other_cause=cause) for name, absence in absences.items()}
        return dict(absences)

    def _warn_and_drop_exempt(self, absences: Mapping[str, Absence], wait: RecoveryWait) -> list[Absence]:
        """Return the absences of the servers that must return. Warn about the others, and give up on them."""
        required = []
        for name, absence in absences.items():
            if event := self._find_exemption(name, absence):
                self._given_up.add(name)
                wait.warn(
                    f"{name} did not rejoin after {event}: {absence.reason or 'its container has exited'}"
                )
            else:
                required.append(absence)
        return required

    def _find_exemption(self, name: str, absence: Absence) -> str:
        """Return the event after which a server need not return, or "" if it must."""
        if self.fenced and name in self._options.nodes:
            return "Acked's failover"
        machine = self._cluster.machines.get(absence.node)
        if machine is None or (self._options.rejoin and name in self._options.nodes):
            return ""
        if machine.erased:
            return "the loss of its disk"
        may_stay_down = machine.had_disk_error and absence.kind is not AbsenceKind.NOT_REPLICATING
        return "a fault of its disk" if may_stay_down else ""

    async def _has_write(self, node: str, write: Write) -> bool:
        """Return whether a node shows the write. If it does not, record how many writes it has."""
        with contextlib.suppress(*ERRORS):
            reply = await asyncio.wait_for(self._deployment.peek(node, [write.key]), 5 * ANSWER_S)
            if write.element in reply.value[0]:
                return True
            reply = await asyncio.wait_for(self._deployment.peek(node, list(self._keys)), 5 * ANSWER_S)
            self._progress[node].record_writes(sum(map(len, reply.value)), time.monotonic())
        return False

    async def _ask_link(self, node: str) -> Link | None:
        """Ask a replica about its link. Return None if it does not answer, or the URL's account may not ask."""
        with contextlib.suppress(*ERRORS):
            async with closing(self._deployment.connect_directly(node)) as connection:
                return await asyncio.wait_for(connection.describe_link(), 5 * ANSWER_S)
        return None

    async def _explain_link(self, node: str, link: Link | None) -> str:
        """Return why a replica lacks the write, from its description of the link and from its log."""
        parts = [link.detail] if link else []
        if not (link and link.working):
            parts += find_replication_error(await self._cluster.exits.recent_lines(node))
        return (
            "; ".join(map(self._cluster.exits.quote, parts)) or "it lacks the last write, and logs no error"
        )

    async def _sample_transfers(self, node: str) -> None:
        """Record the I/O of the database's processes and of the programs that copy its data."""
        programs = (*self._deployment.url.database.programs, *CLONE_PROGRAMS, "pg_rewind", "rsync")
        pids = await self._cluster.containers[node].processes()
        transferred = {pid: transferred_bytes(pid) for pid in pids if program_of(pid)[0] in programs}
        self._progress[node].record_transfers(transferred, time.monotonic())

    async def _is_unattended(self) -> bool:
        """Return whether only database servers and proxies run, so that nothing could restart the replication."""
        for name, container in self._cluster.containers.items():
            if name in self._options.proxies:
                continue
            passive_programs = list(INIT_PROGRAMS)
            if name in self._options.nodes:
                passive_programs += self._deployment.url.database.programs
            if any(program_of(pid)[0] not in passive_programs for pid in await container.processes()):
                return False
        return True

    def _has_data(self, node: str) -> bool:
        """Return False only if the node's data directory is known, and is missing or empty."""
        if node not in self._data_directories:
            return True
        try:
            return any(
                not path.name.startswith((".", "lost+found"))
                for path in self._data_directories[node].iterdir()
            )
        except OSError as error:
            return not isinstance(error, FileNotFoundError)

    def _waited_s(self, name: str) -> float:
        """Return how long a server has been absent without interruption in the current wait."""
        return time.monotonic() - self._last_present_s.get(name, self._wait_began_s)


def _with_problem(lapse: Lapse, problem: str) -> Lapse:
    """Put the problem that Acked has observed before the server's own explanation."""
    reason = "; ".join(filter(None, (problem, lapse.absence.reason)))
    return lapse._replace(absence=replace(lapse.absence, reason=reason))


def find_replication_error(lines: Sequence[str]) -> list[str]:
    """Return the first line of the last group of errors about replication, or an empty list if there is none."""
    group: list[str] = []
    for line in reversed(lines):
        if _SEVERE.search(line) and _ABOUT_REPLICATION.search(line):
            group.append(line)
        elif group:
            break
    return group[-1:]
