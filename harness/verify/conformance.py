"""Implements `acked system check`, which tests each method of an adapter against running servers.

An *adapter* is the class through which Acked controls a database, and its *contract* declares what the database
guarantees. A faulty adapter causes wrong verdicts. For example, a client that reports a timeout as a definite
failure causes false positives. Each check in `_CHECKS` returns a description of what worked, or raises an
exception.

The checks run in order on one cluster, and share a `SystemUnderTest`, called `subject`. For example, `_kill` sets
`subject.killed`, and that node stays down until `_fail_over` or `_rejoin` restarts it. `subject.eventually`
retries a call until a time limit. `subject.settle` waits until a new write has reached all nodes and exactly one
node is the primary. All writes append to the list `KEY`. `get` is an ordinary read, and `peek` reads one node's
local state.
"""

import asyncio
import contextlib
import itertools
import traceback
from collections.abc import AsyncIterator
from typing import Literal, NamedTuple

from harness import api, plugins
from harness.api import Cluster, OperationFailed, Reply, System, together, wait_for_roles
from harness.api.backups import Backups
from harness.api.capabilities import Killable, Switch, WipeableDisk
from harness.api.fault import Fault
from harness.api.fault_scenario import without_spare_member
from harness.api.interfaces import Diagnostics, LogComparison, ManualFailover, Membership, Switchover
from harness.api.machine import UnexpectedExit
from harness.api.system import primary_of, set_up, status_of
from harness.errors import PluginError
from harness.run.interrupts import unless
from harness.run.monitors.hangs import HANG_ADVICE
from harness.run.monitors.status import ask, describe_status_errors
from harness.run.postmortem import disconnect
from harness.run.start.capabilities import is_supported
from harness.run.steps.fault_coordinator import FaultCoordinator
from harness.scenario import plugin_facts
from harness.scenario.scenario import Scenario
from harness.tasks import cancel_and_wait, polls
from harness.verify.conformance_subject import ANSWER_S, KEY, AdapterError, SystemUnderTest, describe

BRIEF_S = 0.2
"""The time that a request is given to reach a server."""

_FIRST_WAITS = 8
"""To interrupt calls while they connect, `_cancel` cancels them after 1, 2, … `_FIRST_WAITS` loop iterations."""

_FIRST_EPHEMERAL_PORT = 32768
"""The first port that the kernel assigns automatically. Such ports need not be declared."""


class ConformanceResult(NamedTuple):
    """The result of one check. The state is `missing` if an optional feature is absent, and `wrong` for a bug."""

    step: str
    """The name of the check, under the key that `--json` prints."""
    state: Literal["ok", "missing", "wrong", "not tried"]
    detail: str


class _Alarm(Exception):
    """A server crashed, or another process took its port. The arguments are the check's state and detail."""


class _Missing(Exception):
    """The adapter lacks an optional feature."""


async def check_adapter(
    scenario: Scenario, system: System, cluster: Cluster, alarms: asyncio.Queue[UnexpectedExit | str]
) -> AsyncIterator[ConformanceResult]:
    """Yield the result of each check. The cluster must be up; the caller tears it down.

    `alarms` receives an item when a server exits unexpectedly or another process uses its port. Either event ends
    the check.
    """

    async def alarm() -> None:
        cause = await alarms.get()
        if isinstance(cause, str):
            raise _Alarm("not tried", cause)
        raise _Alarm("wrong", cause.description)

    subject = SystemUnderTest(scenario, system, cluster)
    blocking_check = None
    for name, check, vital in _CHECKS:
        if (check in _NEED_PRIMARY and not subject.has_primary) or (
            check is _waiting and subject.set_workload
        ):
            continue
        if blocking_check:
            yield ConformanceResult(
                name, "not tried", f"not run, because the check {blocking_check} must work first"
            )
            continue
        try:
            async with asyncio.timeout(scenario.ready_s + 4 * subject.recovery_s + 3 * ANSWER_S):
                try:
                    detail = await subject.unless_blocked(unless(alarm(), check(subject)))
                    result = ConformanceResult(name, "ok", detail)
                finally:
                    await subject.watchdog.require_ended()
        except PluginError as error:
            result = ConformanceResult(name, "wrong", str(error))
            blocking_check = name
        except _Alarm as error:
            result = ConformanceResult(name, *error.args)
            blocking_check = name
        except _Missing as error:
            result = ConformanceResult(name, "missing", str(error))
        except api.MissingError as error:
            result = ConformanceResult(name, "not tried", str(error))
            blocking_check = name if vital else None
        except Exception as error:
            detail = describe(error) + _place(error, system)
            result = ConformanceResult(name, "wrong", detail)
            blocking_check = name if vital else None
        yield result
    try:
        await subject.unless_blocked(disconnect(system))
    except Exception as error:
        yield ConformanceResult("end", "wrong", f"`disconnect` failed: {describe(error)}")


def _place(error: Exception, system: System) -> str:
    """Return a suffix that names the innermost line of the adapter's module in the traceback, or ""."""
    for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
        if frame.f_globals.get("__name__") == type(system).__module__:
            return f" (in `{frame.f_code.co_name}`, {frame.f_code.co_filename}:{line})"
    return ""


async def _start(subject: SystemUnderTest) -> str:
    if isinstance(subject.system, Backups):
        subject.system.backups_planned = True
    await set_up(subject.system, subject.cluster)
    try:
        async with asyncio.timeout(subject.scenario.ready_s):
            await together(subject.system.start(machine) for machine in subject.cluster.machines.values())
            await subject.system.form()
            await wait_for_roles(subject.system)
        await subject.eventually(subject.find_primary, subject.scenario.ready_s)
    except (TimeoutError, AdapterError) as error:
        reasons = await describe_status_errors(subject.system, subject.nodes)
        raise AdapterError("; ".join((str(error) or "timed out", *reasons))) from error
    return f"{subject.primary} is the primary" if subject.has_primary else "all nodes are ready"


async def _ports(subject: SystemUnderTest) -> str:
    if plugin_facts.is_endpoints(subject.scenario.backend) or plugin_facts.is_simulator(
        subject.scenario.backend
    ):
        return "these machines have no ports to compare"
    ports = subject.system.ports
    for node, machine in subject.cluster.machines.items():
        listing = await machine.run(["ss", "--no-header", "--listening", "--tcp", "--numeric", "--processes"])
        # A machine sees only its own processes, so ss prints "users:" only for the sockets of this machine.
        own = (line.split()[3] for line in listing.stdout.decode().splitlines() if "users:" in line)
        for port in (int(address.rpartition(":")[2]) for address in own):
            if port < _FIRST_EPHEMERAL_PORT and port not in ports.values():
                raise AdapterError(f"{node} listens on port {port}, which is not among the system's `ports`")
    return f"the servers listen on no other ports than {', '.join(map(str, ports.values())) or 'none'}"


async def _write(subject: SystemUnderTest) -> str:
    reply = await subject.eventually(subject.write)
    if not subject.has_primary:
        return "a write was acknowledged"
    if reply.node is None:
        raise _Missing("without `node` in the Reply, Acked cannot see that a failover happened")
    return f"{reply.node} acknowledged an append"


async def _read_set(subject: SystemUnderTest, *, drains: bool) -> str:
    await subject.eventually(subject.replicated)
    if drains:
        return "get returns the element"
    try:
        await subject.eventually(subject.replicated)
    except AdapterError as error:
        raise AdapterError("get returned an element only once: set the workload's option `drain`") from error
    return "get returns the element, and leaves it in the set"


async def _read(subject: SystemUnderTest) -> str:
    if subject.set_workload:
        return await _read_set(subject, drains=subject.set_workload.drains)
    value = (await subject.eventually(lambda: subject.call("get", KEY))).value
    if subject.written not in (value or ()):
        raise AdapterError(f"get returned {value!r} after the append of {subject.written}")
    await subject.eventually(subject.replicated)
    return "get sees the write, and so does peek on every node that clients can read"


async def _lag(subject: SystemUnderTest) -> str:
    before = await together(subject.system.status(node) for node in subject.nodes)
    if any(status.applied is None for status in before):
        raise _Missing("without `applied` in the status, Acked cannot wait for replicas to catch up")
    await subject.eventually(subject.write)

    async def caught_up() -> int:
        statuses = await together(map(subject.system.status, subject.nodes))
        applied = [status.applied or 0 for status in statuses]
        if len(set(applied)) > 1 or applied[0] <= max(status.applied or 0 for status in before):
            raise AdapterError(
                f"`applied` must grow with a write and become equal on all nodes, but it is {applied}"
            )
        return applied[0]

    return f"`applied` grew to {await subject.eventually(caught_up)} on every node"


async def _cancel(subject: SystemUnderTest) -> str:
    """Check that calls can be canceled while they connect or wait for a response, as happens on a timeout."""

    async def cancel_after(*waits_s: float) -> None:
        calls = (
            subject.write(),
            subject.call("get", KEY),
            *(subject.call("peek", [KEY], node=node) for node in subject.nodes if not subject.set_workload),
            *map(subject.system.status, subject.nodes),
        )
        tasks = [asyncio.ensure_future(call) for call in calls]
        for wait_s in waits_s:
            await asyncio.sleep(wait_s)
        await asyncio.gather(*map(cancel_and_wait, tasks))

    async with subject.paused(subject.cluster.machines):
        await cancel_after(BRIEF_S)
    for turns in range(1, _FIRST_WAITS + 1):
        await subject.watchdog.require_ended()
        await cancel_after(*[0] * turns)
    try:
        await subject.settle()
    except Exception as error:
        raise PluginError(
            f"the adapter fails after calls were cancelled ({describe(error)}). {HANG_ADVICE}"
        ) from error
    return "cancelled calls end, and later calls work"


async def _waiting(subject: SystemUnderTest) -> str:
    """Pause enough replicas to block a write, and check that reads hide the write if the contract requires it."""
    contract = subject.contract
    if contract.copies.count == 1 or contract.reads.visibility is api.Visibility.ON_APPLY:
        return "the contract lets reads show a write before it is replicated"
    await subject.settle()
    primary = subject.primary
    element = next(subject.numbers)
    replicas = subject.nodes_except(primary)
    # `copies.count` includes the primary. With this many replicas running, the write lacks exactly one copy.
    running = contract.copies.count - 2
    # Each read that must not show the write, with the change of the contract that would permit it.
    fixes = {("get", primary): "`visibility` to `on_apply`"}
    if not contract.reads.peek_shows_pending_writes:
        fixes["peek", primary] = "`peek_shows_pending_writes` (in YAML: `eager_peek`)"
        fixes |= {
            ("peek", node): "`replicas_show_pending_writes` (in YAML: `eager_replicas`)"
            for node in replicas[:running]
            if not contract.reads.replicas_show_pending_writes
        }

    async def shows(f: str, node: str) -> bool:
        with contextlib.suppress(Exception):  # The read may block behind the write, or be refused.
            async with asyncio.timeout(5 * BRIEF_S):
                async for _ in polls(every_s=BRIEF_S / 4):
                    value = (await subject.call(f, KEY if f == "get" else [KEY], node=node)).value
                    if element in (value if f == "get" else value[0]):
                        return True
        return False

    async with subject.paused(replicas[running:]):
        write = asyncio.ensure_future(subject.call("append", KEY, element, node=primary))
        shown = await together(itertools.starmap(shows, fixes))
        await asyncio.wait({write}, timeout=5 * BRIEF_S if any(shown) else 0)  # the answer may be on its way
        ended = write.done()
    await asyncio.wait({write})
    if (write.exception() is None or contract.copies.degrades) and ended:
        return "the write did not wait for the paused replicas; `acked verify` checks whether that is allowed"
    for (f, node), fix in itertools.compress(fixes.items(), shown):
        raise AdapterError(
            f"{f} on {node} shows a write that still waits for its copies, which the contract forbids. "
            f"This is a dirty read. Only if the system documents such reads, set {fix} in the contract"
        )
    return "reads show an unacknowledged write only where the contract allows it"


async def _write_timeout(subject: SystemUnderTest) -> str:
    """Check that a write to paused servers never takes effect if the adapter reported a definite failure."""
    await subject.settle()
    element = next(subject.numbers)
    async with subject.client() as client:
        await subject.eventually(
            lambda: subject.call_on(client, subject.write_operation, KEY, next(subject.numbers))
        )
        async with subject.paused(subject.cluster.machines):
            write = subject.call_on(client, subject.write_operation, KEY, element)
            outcome, status = await asyncio.gather(
                write, subject.status(subject.primary), return_exceptions=True
            )
    if not isinstance(outcome, BaseException):
        if not subject.system.ports:
            return "the database is embedded, so no client waits for a server"
        raise AdapterError("a write was acknowledged while all servers were paused")
    if isinstance(status, AdapterError):
        raise status
    # Without a primary, `status` may only open a connection, which the kernel accepts for a paused server.
    if status is not None and subject.has_primary:
        raise AdapterError("`status` returned a result for a paused server")
    if not isinstance(outcome, OperationFailed):
        return "a write to a paused server has an unknown outcome"
    await subject.eventually(subject.write)
    if element in (await subject.eventually(lambda: subject.call("get", KEY))).value:
        raise AdapterError(
            "a write raised OperationFailed but took effect later: raise a different exception for a timeout"
        )
    return "a write to a paused server failed, and did not take effect later"


async def _resume(subject: SystemUnderTest) -> str:
    try:
        await subject.settle()
    except Exception as error:
        raise AdapterError(f"the cluster fails after its servers were paused: {describe(error)}") from error
    return "writes can be read again" if subject.set_workload else "writes reach every node again"


async def _kill(subject: SystemUnderTest) -> str:
    node = subject.primary
    subject.killed = node
    machine = subject.cluster.machines[node]
    if not isinstance(machine, Killable):
        raise api.MissingError("these machines cannot kill processes")
    if not await machine.kill() or await subject.status(node) is not None:
        raise AdapterError(
            f"{node} survives a kill: start the server with `machine.start`, and make `status` query the server"
        )
    f, argument = ("get", KEY) if subject.set_workload else ("peek", [KEY])
    (read,) = await asyncio.gather(subject.call(f, argument, node=node), return_exceptions=True)
    reads_all_nodes = subject.set_workload and subject.contract.copies.client_replicates
    # An embedded database has no ports, and needs no server.
    if isinstance(read, Reply) and subject.system.ports and not reads_all_nodes:
        raise AdapterError(
            f"{f} on the killed node {node} succeeded: a read that names a node must not go to another node"
        )
    return f"{node} does not answer after a kill"


async def _compare(subject: SystemUnderTest) -> str:
    system = subject.system
    others = subject.nodes_except(subject.killed)
    if not isinstance(system, LogComparison):
        if not subject.has_manual_failover:
            return "`compare` is optional, because the system chooses its own primary"
        raise _Missing("without `compare`, Acked uses `status` to find the most advanced replica")
    if len(others) < 2:
        raise _Missing("comparing needs two replicas")

    async def equal() -> str:
        if (order := await system.compare(*others[:2])) != 0:
            raise AdapterError(
                f"{others[0]} and {others[1]} have the same writes, but compare returned {order}"
            )
        return f"{others[0]} and {others[1]} are equally advanced"

    return await subject.eventually(equal)


async def _fail_over(subject: SystemUnderTest) -> str:
    system = subject.system
    others = subject.nodes_except(subject.killed)
    contract = subject.contract
    if not others or (contract.holds_elections and not contract.elects(others)):
        raise _Missing("the other nodes are too few for a failover")
    if subject.has_manual_failover:
        if not isinstance(system, ManualFailover):
            raise _Missing("without `promote`, Acked cannot test whether a failover loses writes")
        await system.promote(others[0])
    if subject.is_needed(subject.killed):
        await _restart(subject, subject.killed)
    await subject.eventually(subject.find_primary)
    if subject.has_manual_failover and subject.primary != others[0]:
        raise AdapterError(f"{subject.primary} is the primary after the promotion of {others[0]}")
    await subject.eventually(subject.write)
    return f"{subject.primary} is now the primary, and accepts writes"


async def _restart(subject: SystemUnderTest, node: str) -> None:
    machine = subject.cluster.machines[node]
    if not await machine.alive():
        await subject.system.start(machine)


async def _rejoin(subject: SystemUnderTest) -> str:
    await _restart(subject, subject.killed)
    await subject.settle()
    return f"{subject.killed} started again, and the newest write can be read"


async def _stop(subject: SystemUnderTest) -> str:
    evidence = await _inject_and_heal(subject, "stop", _replica(subject) or subject.primary)
    # The fault `stop` adds a remark if the shutdown failed and it had to kill the server.
    if evidence.remark:
        raise _Missing(f"{evidence.remark}. Define `stop`, or Acked kills the server at each shutdown")
    return f"{evidence.what}. It started again, and the newest write can be read"


async def _switch_over(subject: SystemUnderTest) -> str:
    if not isinstance(subject.system, Switchover):
        return "without `switch_over`, `acked verify` does not test switchovers"
    await subject.settle()
    # Prefer a synchronous replica. `awaited` lists the specific replicas that must confirm each write.
    awaited = (await status_of(subject.system, subject.primary)).awaited
    successor = next(iter(awaited), _replica(subject))
    if not successor:
        return "there is no replica to hand over to"
    return (await _inject_and_heal(subject, "switchover", successor)).what


async def _replace_member(subject: SystemUnderTest) -> str:
    if not isinstance(subject.system, Membership):
        return "without `remove_member`, `acked verify` does not test changes of members"
    if reason := without_spare_member(subject.contract):
        return f"no member can be removed, because {reason}"
    if not is_supported(WipeableDisk, subject.cluster, subject.system):
        return "no member can be replaced, because the disks of these machines cannot be erased"
    await subject.settle()
    node = subject.nodes_except(subject.primary)[0]
    evidence = await _inject_and_heal(subject, "remove-member", node)
    return f"{evidence.what}. It was added again, and the newest write can be read"


async def _restore(subject: SystemUnderTest) -> str:
    """Check that a restored cluster has a write from before the backup, and is in a later epoch."""
    if not isinstance(subject.system, Backups):
        return "without `take_backup`, `acked verify` does not test restores"
    if not is_supported(WipeableDisk, subject.cluster, subject.system):
        return "nothing can be restored, because the disks of these machines cannot be erased"
    await subject.settle()
    element = subject.written
    backup = await _inject_and_heal(subject, "backup", subject.primary)
    old_epoch = (await status_of(subject.system, subject.primary)).epoch
    await _inject_and_heal(subject, "restore", *subject.cluster.machines)
    is_queue = subject.set_workload and subject.set_workload.drains
    if not is_queue and element not in (await subject.eventually(lambda: subject.call("get", KEY))).value:
        raise AdapterError(f"the restored data lacks {element}, which all nodes had before the backup")
    new_epoch = (await status_of(subject.system, subject.primary)).epoch
    if old_epoch and new_epoch <= old_epoch:
        raise AdapterError(
            f"the epoch must increase, but it was {old_epoch} before the restore and is {new_epoch}"
        )
    return f"{backup.what}. The restored cluster accepts writes"


def _replica(subject: SystemUnderTest) -> str | None:
    """Return a replica, preferably one that every write needs, or None if there is no replica."""
    return max(subject.nodes_except(subject.primary), key=subject.is_needed, default=None)


async def _inject_and_heal(subject: SystemUnderTest, name: str, *nodes: str) -> api.Evidence:
    """Inject a fault as a run does, heal it, and wait until the cluster works again."""
    fault = plugins.make(Fault, name, {})
    coordinator = FaultCoordinator(cluster=subject.cluster, system=subject.system)
    try:
        evidence = await fault.inject(coordinator, nodes)
    finally:
        healed = await fault.heal(coordinator, nodes)
    if coordinator.removed:
        raise AdapterError(healed[0].what)
    for observation in evidence:
        if observation.restore and observation.restore.rejection:
            raise AdapterError(observation.what)
    await subject.settle()
    # `shown` means that an observation has confirmed that the fault took effect.
    if not evidence[0].shown:
        raise AdapterError(evidence[0].what)
    return evidence[0]


async def _timeouts(subject: SystemUnderTest) -> str:
    """Check that a failover is as fast as the declared timeouts imply. A slow failover is measured twice."""
    others = [node for node in subject.cluster.machines if node != subject.primary]
    if subject.has_manual_failover or not subject.contract.elects(others):
        return "the system has no automatic failover to measure"
    took_s = await _time_failover(subject)
    if took_s > subject.failover_s:
        took_s = min(took_s, await _time_failover(subject))
    took = f"an unresponsive primary was replaced after {took_s:.1f} s"
    declared = (
        f"the longest of the `timeouts` is {subject.longest_timeout_s:g} s"
        if subject.longest_timeout_s
        else "`timeouts` is empty"
    )
    if took_s > subject.failover_s or not subject.longest_timeout_s:
        raise AdapterError(
            f"{took}, but {declared}. Fault scenarios would end too early: declare the failover timeout"
        )
    return f"{took}, and {declared}"


async def _time_failover(subject: SystemUnderTest) -> float:
    """Pause the primary and time the failover. A kill would close its connections and so bypass the timeouts."""
    await subject.settle()
    loop = asyncio.get_running_loop()
    others = tuple(subject.nodes_except(subject.primary))
    async with subject.paused([subject.primary]):
        began_s = loop.time()
        took_s = 0.0
        while primary_of(await ask(subject.system, others)) is None:
            await asyncio.sleep(BRIEF_S / 2)
            if (took_s := loop.time() - began_s) > subject.failover_s + subject.scenario.recovery_s:
                if subject.is_needed(subject.primary):
                    raise _Missing("the other nodes are too few to replace an unresponsive primary")
                raise AdapterError(
                    f"an unresponsive primary was not replaced within {took_s:.0f} s. This is a bug, unless "
                    "the system documents a longer timeout or a manual failover. In that case, declare it in "
                    "`timeouts` or in the contract"
                )
        # Kill the old primary. Resuming it would test the database's fencing, which is not the adapter's job.
        machine = subject.cluster.machines[subject.primary]
        if isinstance(machine, Killable):
            await machine.kill()
    await _restart(subject, subject.primary)
    return took_s


async def _order(subject: SystemUnderTest) -> str:
    """Check that `compare` ranks a replica lower if it missed a write, so that Acked does not promote it."""
    system = subject.system
    cluster = subject.cluster
    replicas = sorted(subject.nodes_except(subject.primary), key=subject.is_needed)
    if not (subject.has_manual_failover and isinstance(system, LogComparison)) or len(replicas) < 2:
        return "Acked does not rank this system's replicas for a promotion"
    if not isinstance(cluster, Switch):
        raise api.MissingError("this network cannot be partitioned")
    behind, ahead = replicas[:2]

    async def ordered() -> str:
        orders = await system.compare(ahead, behind), await system.compare(behind, ahead)
        if not (orders[0] or 0) > 0 > (orders[1] or 0):
            raise AdapterError(
                f"{ahead} has a write that {behind} lacks, so compare({ahead}, {behind}) must be positive and "
                f"compare({behind}, {ahead}) negative, but they are {orders[0]} and {orders[1]}"
            )
        return f"{ahead} is ahead of {behind}, which missed a write"

    await cluster.cut("order", [(node, behind) for node in subject.nodes if node != behind])
    try:
        (reply,) = await asyncio.gather(subject.write(), return_exceptions=True)
        if not isinstance(reply, Reply):
            return f"no write was acknowledged without {behind}"
        return await subject.eventually(ordered)
    finally:
        await cluster.restore_links("order")


async def _logs(subject: SystemUnderTest) -> str:
    machine = subject.cluster.machines[subject.primary]
    paths = subject.system.log_files(machine) if isinstance(subject.system, Diagnostics) else ()
    if not paths:
        return "only the output of the processes is kept"
    existing = [path for path in paths if await machine.exists(path)]
    if not existing:
        raise _Missing(f"none of the `log_files` exists: {', '.join(paths)}")
    return f"{len(existing)} of {len(paths)} log files exist"


async def _version(subject: SystemUnderTest) -> str:
    version = await subject.eventually(lambda: subject.system.version(subject.primary))
    if not version:
        raise _Missing("without `version`, reports do not name the server's version")
    return version


_NEED_PRIMARY = (_lag, _compare, _fail_over, _switch_over, _timeouts, _order, _replace_member)

_CHECKS = (  # Each entry has a name, a function, and whether the later checks depend on this one.
    ("start", _start, True),
    ("ports", _ports, False),
    ("version", _version, False),
    ("logs", _logs, False),
    ("write", _write, True),
    ("read", _read, True),
    ("lag", _lag, False),
    ("cancel", _cancel, False),
    ("waiting", _waiting, False),
    ("resume", _resume, True),
    ("kill", _kill, True),
    ("compare", _compare, False),
    ("failover", _fail_over, False),
    ("rejoin", _rejoin, True),
    ("stop", _stop, True),
    ("switchover", _switch_over, False),
    ("timeouts", _timeouts, False),
    ("order", _order, False),
    ("membership", _replace_member, True),
    ("restore", _restore, True),
    ("timeout", _write_timeout, False),  # last, because some servers refuse to fail over after a long pause
)
