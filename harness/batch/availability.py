"""Tries this host before a batch of runs, so that a lack is reported once and not by every run.

`acked doctor` shows the same checks, so the two agree.

Finds out on which backends a fault or a scenario works on this host, by asking the machines.

Each backend is tried in a child process, because `enter` may move a process into other namespaces for good.
Nothing contacts the user's hosts or virtual machines.

Adapts a search to its machines, which are simulated or run real processes.
"""

import asyncio
import contextlib
import multiprocessing
import os
import signal
import tempfile
from collections.abc import Collection, Iterable, Mapping
from multiprocessing.connection import Connection
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from harness import files, plugins
from harness.api import Capability, Cluster, ClusterConfig
from harness.api.backend import Backend, Host, Hosts
from harness.api.machine import require
from harness.api.system import set_up
from harness.errors import AckedError, UsageError
from harness.files import Scratch
from harness.history.record.run_directory import ELSEWHERE
from harness.run import capabilities
from harness.scenario import assembly
from harness.scenario.assembly import in_fuzzing
from harness.scenario.generated import fault_steps, scenarios
from harness.scenario.generated.scenarios import FuzzTarget
from harness.scenario.scenario import MOST_NODES, Scenario

LEAST_FREE_BYTES = 16 << 20


def require_host(backends: Iterable[str], results: Path) -> None:
    """Raise an AckedError with the fix, unless these backends can run here and save in `results`."""
    for name in dict.fromkeys(backends):
        backend = plugins.make(Backend, name)
        backend.refuse_directory(results)
        if plugins.implements(backend, Backend.probe_host):
            with trial_directory(results) as directory:
                require(backend.probe_host(directory))


def trial_directory(results: Path) -> Scratch:
    """Return a temporary directory in `results`, or where that would be made. Raises an AckedError."""
    with files.explain_write_errors(results, ELSEWHERE):
        try:
            place = next(filter(os.path.lexists, (results, *results.parents)), results).absolute()
            with tempfile.TemporaryFile(dir=place) as file:
                os.posix_fallocate(file.fileno(), 0, LEAST_FREE_BYTES)
            return Scratch(place)
        except OSError as error:
            error.filename = results  # the user does not know the temporary name
            raise


Subject = Scenario | tuple[Capability, ...]
"""A scenario, or the capabilities of machines that a fault needs."""


class BackendSupport(Struct, frozen=True):
    """Whether something works on one backend. None means that only a run can tell."""

    works: bool | None
    why: str = ""


def by_backend(subjects: Mapping[str, Subject]) -> dict[str, dict[str, BackendSupport]]:
    """Return the availability of each subject on each installed backend, and start no machines."""
    found = {
        backend: on_backend(backend, subjects, start=False) for backend in plugins.installed("acked.backends")
    }
    return {name: {backend: found[backend][name] for backend in found} for name in subjects}


def on_backend(
    backend: str, subjects: Mapping[str, Subject], *, start: bool = True
) -> Mapping[str, BackendSupport]:
    """Return the availability of each subject on one backend. Call this before any thread starts.

    With `start`, machines of this host come up for a moment, and the system looks for its programs on them.
    """
    context = multiprocessing.get_context("fork")
    here, there = context.Pipe(duplex=False)
    with Scratch() as directory, here:
        child = context.Process(target=_answer, args=(backend, subjects, directory, start, there))
        with there:
            child.start()
        try:
            answers: Mapping[str, BackendSupport] = here.recv()
        except EOFError:
            return dict.fromkeys(subjects, BackendSupport(None, "the process that tried these machines died"))
        finally:
            child.kill()
            child.join()
    return answers


def _answer(
    name: str, subjects: Mapping[str, Subject], directory: Path, start: bool, parent: Connection
) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent ends this process
    try:
        with plugins.blame(f"the backend {name}"):
            trial = _MachineTrial(name, directory, start=start)
            trial.backend.enter()
            own_loop = plugins.implements(trial.backend, Backend.new_event_loop)
            with asyncio.Runner(loop_factory=trial.backend.new_event_loop if own_loop else None) as runner:
                answers = {each: runner.run(trial.judge(subject)) for each, subject in subjects.items()}
    except AckedError as error:
        answers = dict.fromkeys(subjects, BackendSupport(False, " ".join(str(error).split())))
    parent.send(answers)


def _find_missing_servers(scenario: Scenario | None) -> str:
    """Say how to install the servers that a scenario needs and this host lacks."""
    if scenario is None:
        return ""
    checks = plugins.import_builtin("find-servers")(scenario.system, scenario.settings)
    return "; ".join(check.detail for check in checks if not check.ok)


class _MachineTrial:
    """Tries subjects on one backend, and starts the machines only once for each build of a system."""

    def __init__(self, name: str, directory: Path, *, start: bool) -> None:
        backend = plugins.make(Backend, name)
        unnamed = Hosts(hosts=(Host(host="127.0.0.1"),) * MOST_NODES)
        self.backend = backend.on_hosts(unnamed) if plugins.implements(backend, Backend.on_hosts) else backend
        self._remote, self._directory, self._may_start = assembly.is_exclusive(name), directory, start
        self._clusters: dict[int, Cluster] = {}
        self._refusals: dict[object, str | None] = {}

    async def judge(self, subject: Subject) -> BackendSupport:
        """Return whether these machines can run a scenario, or have the capabilities."""
        scenario = subject if isinstance(subject, Scenario) else None
        build = scenario and (scenario.system, *map(scenario.settings.get, ("version", "build")))
        if scenario and assembly.is_endpoints(scenario.backend):  # its set-up would write to the database
            return BackendSupport(None, "the scenario needs a database of your own")
        no_programs = self.backend.no_shell or plugins.implements(self.backend, Backend.new_event_loop)
        if scenario and no_programs and not assembly.can_simulate(scenario.system):
            return BackendSupport(False, f"{scenario.system} needs machines that run real programs")
        if scenario and self.backend.no_shell:
            return BackendSupport(False, self.backend.no_shell)
        if not self._remote and build not in self._refusals:
            self._refusals[build] = (
                await self._start(scenario) if self._may_start else _find_missing_servers(scenario)
            )
        try:
            why = self._refusals.get(build) or self._lacking(subject)
        except AckedError as error:
            why = str(error)
        if why:
            return BackendSupport(False, why)
        if self._remote:
            return BackendSupport(None, "depends on what the hosts permit; a run finds that out")
        return BackendSupport(True)

    def _lacking(self, subject: Subject) -> str | None:
        nodes = subject.nodes if isinstance(subject, Scenario) else 1
        cluster = self._clusters[nodes] = self._clusters.get(nodes) or self._cluster(nodes)
        if not isinstance(subject, Scenario):
            reasons = (
                cluster.missing.get(each.__name__, f"the fault needs {capabilities.describe(each)}")
                for each in subject
                if not capabilities.offered(each, cluster, None)
            )
            return next(map(str, reasons), None)
        system = assembly.system(subject)
        plan = [(step, assembly.fault(step, system)) for step in subject.faults]
        feasible = capabilities.feasible(plan, cluster=cluster, system=system)
        return capabilities.lacking(feasible, cluster=cluster, system=system)

    async def _start(self, scenario: Scenario | None) -> str | None:
        """Start the machines and let the system look for its programs. Return what went wrong."""
        try:
            async with contextlib.AsyncExitStack() as afterwards:
                cluster = self._cluster(scenario.nodes if scenario else 1)
                afterwards.push_async_callback(cluster.down)
                await cluster.up()
                if scenario:
                    system = assembly.system(scenario)
                    afterwards.push_async_callback(system.disconnect)
                    with plugins.blame(scenario.system):
                        await set_up(system, cluster)
        except AckedError as error:
            return str(error)
        return None

    def _cluster(self, nodes: int) -> Cluster:
        return self.backend.cluster(
            ClusterConfig(names=assembly.node_names(nodes), directory=self._directory)
        )


def fit(fuzz_target: FuzzTarget, named: Collection[str] = ()) -> FuzzTarget:
    """Return the fuzz target without the faults that need capabilities that the machines lack here.

    Raises UsageError if the machines do not work, lack the system's programs, or can't do a fault that is `named`.
    """
    backend = fuzz_target.backend
    if assembly.is_simulator(backend):
        return fuzz_target
    if assembly.runs_on_hosts(backend):
        raise UsageError(f"--backend {backend}: a search does not run on your hosts")
    needed = (each for fault in in_fuzzing() for each in fault_steps.needs(fault).values())
    subjects = {
        each.__name__: (each,) for each in (*capabilities.BUILT_IN, *needed) if isinstance(each, type)
    }
    sample = replace(scenarios.scenario(0, fuzz_target), faults=())
    answers = on_backend(backend, {"": sample, **subjects})
    if answers[""].works is False:
        raise UsageError(f"on the backend {backend}: {answers[''].why}")
    fuzz_target = replace(
        fuzz_target, lacking=tuple(sorted(name for name in subjects if answers[name].works is False))
    )
    if impossible := [name for name in named if name not in fault_steps.possible(fuzz_target.lacking)]:
        raise UsageError(f"--fault {impossible[0]}: {backend} machines can't do that here")
    return replace(
        fuzz_target,
        faults=tuple(
            name for name in fuzz_target.faults if name in fault_steps.possible(fuzz_target.lacking)
        ),
    )
