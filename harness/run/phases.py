"""One function for each phase of a run. The phases `recover` and `read` are in `recovery` and `final_reads`.

A *plan* pairs each fault step of the scenario with the `Fault` that implements it, and a `FaultSchedule` injects
and heals the faults of a plan. `unless(event, work)` awaits `work`, but cancels it and raises `Interrupted` if
`event` happens first. A run is *steered* if another process, such as pytest, injects its faults and ends it.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness import files, host, plugins
from harness.api import Machine, System, runbook, wait_for_roles
from harness.api.backend import Backend
from harness.api.capabilities import PowerControl
from harness.api.deployed_system import DeployedSystem
from harness.api.generator import Generator, by_turns, rate, time_limit
from harness.api.interfaces import ColdStandby, Diagnostics, NodeEvents, ServerConfiguration
from harness.api.machine import LOG_CUT
from harness.api.system import STATUS_S, find_unready, primary_of, set_up
from harness.api.workload import MOST_ATTEMPTS, SetWorkload, reserve
from harness.errors import NodeError
from harness.randomness import derive
from harness.record.run_directory import CONTRACT_FILE, LOGS
from harness.run import capabilities, clients, conditions, crash_points, final_reads
from harness.run.clients import ClientRunner
from harness.run.context import RunContext
from harness.run.interrupts import Interrupted, unless
from harness.run.nemesis import FaultSchedule
from harness.run.readiness import wait_for_copies, write_through_all, write_until_acknowledged
from harness.run.session import Session, harness_session
from harness.run.status import ask, describe_status_errors
from harness.run.steering import Steering
from harness.run.targets import SILENT_S, Targets
from harness.tasks import together

LATE_S = 15.0
"""The clients run up to this much longer if a fault is injected late, for example on a busy host."""

WRITEBACK_S = 30.0
"""By default, Linux flushes a file by itself after this time (`vm.dirty_expire_centisecs`)."""

DISCONNECT_S = 5.0
DOWN_S = 60.0


def check_capabilities(run: RunContext) -> bool:
    """Return whether the machines and the system support all faults. If not, mark the run as skipped."""
    run.state.left_out = capabilities.left_out(run.scenario.faults, cluster=run.cluster, system=run.system)
    run.plan = capabilities.apply_fallbacks(run.plan, cluster=run.cluster, system=run.system)
    run.state.skipped = run.scenario.does_not_apply or capabilities.lacking(
        run.plan + run.final_plan, cluster=run.cluster, system=run.system
    )
    for capability, field in capabilities.of_fields(run.scenario).items():
        run.state.skipped = run.state.skipped or capabilities.why_lacking(
            field, capability, run.cluster, run.system
        )
    needs = [need for _, fault in run.plan + run.final_plan for need in fault.needs]
    needs += capabilities.of_fields(run.scenario)
    run.state.unsupported = any(capabilities.is_impossible(need, run.cluster, run.system) for need in needs)
    if run.final_plan and isinstance(run.system, ColdStandby):
        run.state.skipped = (
            f"final_power_cut needs reads from running replicas, which {run.system.name} does not support"
        )
    if run.final_plan and isinstance(run.workload, SetWorkload) and run.workload.drains:
        run.state.skipped = "final_power_cut repeats the final reads, but a queue can be drained only once"
    return run.state.skipped is None


def reserve_writes(run: RunContext) -> Generator:
    """Reserve some of the workload's writes for readiness checks, and return the rest for the clients."""
    generator = run.workload.generator(run.nodes, seed=derive(run.scenario.seed, "workload"))
    for reserved in (run.first_writes, run.recovery_writes, run.last_writes):
        writes, generator = reserve(run.workload, generator, MOST_ATTEMPTS)
        reserved.extend(writes)
    return generator


async def up(run: RunContext) -> None:
    """Start the machines."""
    if not run.simulated:
        host.require_open_files(run.scenario.clients)
    with run.phase("up"):
        await unless(run.interrupts.stop.wait(), run.cluster.up())
    if run.cluster.exposed:
        run.warn(f"other hosts can write to the system ({run.cluster.exposed})")
    backend = plugins.make(Backend, run.scenario.backend)
    if warning := backend.warning:
        run.warn(warning)
    if backend.mounts_ext4 and capabilities.is_supported(PowerControl, run.cluster, run.system):
        run.state.auto_da_alloc = run.scenario.auto_da_alloc


async def start(run: RunContext) -> None:
    """Set up and start the system, and wait until every node has its role and a first write has been replicated.

    Raises NodeError if a process exits, or if this takes longer than the scenario's `ready_s`.
    """
    with run.phase("start"):
        await unless(run.interrupts.stop.wait(), _start(run))


async def _start(run: RunContext) -> None:
    """Start the system, and record its first primary, its version and its settings."""
    system = run.system
    async with harness_session(run) as session:
        await set_up(system, run.cluster, on_repair=run.record_repair)
        try:
            run.state.first_primary = await unless(run.process_exited.wait(), _first_write(run, session))
        except (NodeError, Interrupted) as error:
            unexpected_exits = "; ".join(
                unexpected_exit.description for unexpected_exit in run.state.unexpected_exits
            )
            why = unexpected_exits if isinstance(error, Interrupted) else str(error)
            if not unexpected_exits and not run.state.port_conflict:
                why += await describe_status_errors(system, run.nodes)
            raise NodeError(f"{system.name} did not come up: {why}; logs: {run.directory / LOGS}") from error
    node = run.state.first_primary or run.nodes[0]
    try:
        run.state.version = await asyncio.wait_for(system.version(node), run.scenario.ready_s)
    except (NodeError, TimeoutError) as error:
        run.warn(f"{node} did not report its version: {str(error) or 'timed out'}")
    if isinstance(system, Diagnostics):
        try:
            run.state.server = await asyncio.wait_for(system.origin(node), run.scenario.ready_s)
        except (NodeError, TimeoutError) as error:
            run.warn(f"the origin of the server on {node} is unknown: {str(error) or 'timed out'}")
    if run.scenario.config and isinstance(system, ServerConfiguration):
        run.state.caveats = tuple(map(run.mask.text, system.deployment().warnings))
    elif isinstance(system, DeployedSystem):
        run.state.caveats = tuple(map(run.mask.text, await system.caveats()))
    for warning in run.state.caveats:
        run.warn(warning)
    if isinstance(system, Diagnostics) and plugins.implements(system, Diagnostics.settings):
        try:
            run.state.settings = run.mask.record(tuple(await system.settings(node)))
        except NodeError as error:
            run.warn(f"{node} did not report its settings: {error}")
        files.write_json(
            run.directory / CONTRACT_FILE, {"contract": system.contract(), "timeouts": system.timeouts}
        )


async def _first_write(run: RunContext, session: Session) -> str | None:
    """Start the servers, form the cluster, and wait until it acknowledges writes. Return its primary, if any."""
    loop = asyncio.get_running_loop()
    ready_s = run.scenario.ready_s
    end = loop.time() + ready_s
    limit = asyncio.timeout(ready_s)
    formed = False
    try:
        async with limit:
            await together(run.system.start(machine) for machine in run.cluster.machines.values())
            await run.system.form()
            formed = True
            if not run.simulated:  # in a simulation, an extra request would change the run's history
                await wait_for_roles(run.system)
    except TimeoutError as error:
        why = f"starting took more than {ready_s:g} s" if limit.expired() else str(error) or "timed out"
        unready = await find_unready(run.system) if formed else ()
        raise NodeError("; ".join((why, *unready))) from error
    run.state.first_start_s = ready_s - (end - loop.time())
    left_s = max(0.0, end - loop.time())
    primary = None
    if run.system.contract().has_primary:
        primary = await write_until_acknowledged(run, session, run.first_writes, left_s)
    elif errors := await write_through_all(run, session, run.first_writes, left_s):
        raise NodeError("; ".join(errors.values()))
    if primary and not run.simulated:
        await wait_for_copies(run, primary, end - loop.time())
    if run.scenario.unflushed_setup and ready_s - (end - loop.time()) > WRITEBACK_S:
        run.warn(
            f"the first start took more than {WRITEBACK_S:g} s, so the kernel may have flushed its earliest files"
        )
    return primary


async def run_clients(run: RunContext, generator: Generator) -> None:
    """Run the clients and inject the faults, until the time limit."""
    scenario = run.scenario
    state = run.state
    with run.phase("run"):
        schedule = new_schedule(run)
        run.schedules.append(schedule)
        # `_stop_after_faults` stops the clients once the time limit has passed and the faults have been injected.
        # The generator's own limit is later by `overtime_s`, which is the most by which steps may be delayed.
        waits_s = sum(step.longest_wait_s for step in scenario.faults) + scenario.crash_points_s
        late_s = LATE_S if waits_s or (scenario.faults and not run.simulated) else 0.0
        overtime_s = waits_s + (len(scenario.faults) * run.patience_s or late_s)
        paced = by_turns(rate(generator, scenario.rate), int(scenario.quiet_s * 1e9))
        source = time_limit(paced, int((scenario.time_limit_s + overtime_s) * 1e9))
        runner = ClientRunner(paced if run.steering else source, run=run, workers=scenario.clients)
        watchers = [asyncio.create_task(_when(run.interrupts.stop, runner.stop))]
        observers = {}
        if not run.simulated:
            observers["saturation-watch"] = asyncio.create_task(clients.watch(run, runner))
        state.started_ns = run.clock.now_ns()
        state.cut_short = True  # remains true if the clients end with an exception
        run.started.set()
        schedule.start(state.started_ns)
        # Hung clients never check the time limit, so a separate task stops them.
        if (overtime_s or not run.simulated) and not run.steering:
            watchers.append(asyncio.create_task(_stop_after_faults(run, runner, schedule)))
        try:
            work = Steering(run, schedule).steer(runner, run.steering) if run.steering else runner.run()
            await unless(run.interrupts.abort.wait(), work)
            state.cut_short = run.interrupts.stop.is_set()
        finally:
            for watcher in watchers:
                watcher.cancel()
            state.stopped_ns = run.clock.now_ns()
            state.interrupted = run.interrupts.stop.is_set()
            await run.stop_observers(observers)
        if not isinstance(run.system, NodeEvents) or run.evidence.cut:
            await run.with_grace(_find_last_primary(run))


def new_schedule(run: RunContext) -> FaultSchedule:
    """Return a schedule for the run's fault plan. The schedule has not been started."""
    targets = Targets(
        run.system,
        tuple(run.cluster.machines),
        primary=run.state.first_primary,
        silent_s=STATUS_S if run.patience_s else SILENT_S,
        runs=run.world.runs,
        down=run.world.down,
        sampled=run.sampled.items,
        damaged=lambda: runbook.affected_nodes(run.injections.injections, runbook.DESTROYS_DATA),
    )
    return FaultSchedule(
        run.plan,
        run.world,
        targets,
        run.clock,
        run.injections,
        run.scenario.seed,
        partial(conditions.wait_for, run, targets),
        run.next_injection_id,
        run.patience_s,
        restart_s=2 * (run.state.first_start_s or 0),
        meets=partial(conditions.meets, run),
        rest=partial(run.traffic.rest, run.scenario.operation_timeout_s),
        on_promoted=partial(final_reads.read_promoted, run) if run.observed else None,
    )


async def _stop_after_faults(run: RunContext, runner: ClientRunner, schedule: FaultSchedule) -> None:
    """Stop the clients after the time limit, any late steps, and the search for crash points, if requested."""
    await asyncio.sleep(run.scenario.time_limit_s)
    await schedule.reach(run.scenario.time_limit_s)
    try:
        if run.scenario.crash_points_s:
            await schedule.heal_all()
            await crash_points.Search(run, schedule).run()
    except Exception as error:  # nothing awaits this task
        run.fail(error)
    runner.stop()


async def _find_last_primary(run: RunContext) -> None:
    """If a fault still keeps a node down, record that, and record which of the other nodes is the primary."""
    with contextlib.suppress(NodeError):
        if dead := await run.world.down():
            run.rejoined_late = True
            alive = tuple(node for node in run.nodes if node not in dead)
            run.state.last_primary = primary_of(await ask(run.system, alive))


async def heal(run: RunContext) -> None:
    """Heal every fault that is still active. A second Ctrl-C cancels any injection that is in progress."""
    while run.schedules:
        watcher = asyncio.create_task(_when(run.interrupts.abort, run.schedules[-1].interrupt))
        try:
            with run.phase("heal"):
                await run.schedules[-1].heal_all()
            run.schedules.pop()
        finally:
            watcher.cancel()


async def fetch_logs(run: RunContext) -> None:
    """Copy the system's log files from the machines. If a copy fails, the file `<name>.missing` says why."""
    with run.phase("logs"):
        await run.with_grace(together(_fetch_logs(run, machine) for machine in run.cluster.machines.values()))
        if isinstance(run.system, DeployedSystem) and run.state.started_ns is not None:
            await run.with_grace(run.system.save_logs())


async def _fetch_logs(run: RunContext, machine: Machine) -> None:
    paths = run.system.log_files(machine) if isinstance(run.system, Diagnostics) else ()
    for path in paths:
        copy = run.directory / LOGS / machine.name / Path(path).name
        try:
            if await machine.exists(path):
                await machine.get(path, files.claim(copy))
        except NodeError as error:
            run.fail_observer("logs", f"{path} of {machine.name} was not fetched", error)
            missing = copy.with_name(f"{copy.name}.missing")
            files.write(missing, f"{LOG_CUT}: {error}\n".encode())


async def disconnect(system: System) -> None:
    """Close the connections that the system's adapter uses to query the status of nodes."""
    async with asyncio.timeout(DISCONNECT_S):
        await system.disconnect()


async def down(run: RunContext) -> None:
    """Tear down the machines."""
    with run.phase("down"):
        async with asyncio.timeout(DOWN_S):
            await run.cluster.down()


async def _when(event: asyncio.Event, action: Callable[[], None]) -> None:
    await event.wait()
    action()
