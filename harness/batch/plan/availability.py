"""Checks which backends, scenarios and faults can run on this host.

A batch runs these checks first, so that a missing prerequisite is reported once instead of by every run.

A backend provides the machines for a run. Each backend is checked in a child process, because `Backend.enter` may
permanently change a process's Linux namespaces. The checks never contact the user's hosts or virtual machines.

A *subject* is a thing to check: either a whole scenario, or the capabilities that one fault needs. A *capability*
is an interface, such as `PowerControl`, that a machine, a cluster or a system may implement.
"""

import contextlib
import multiprocessing
import os
import signal
import tempfile
from collections.abc import Iterable, Mapping
from multiprocessing.connection import Connection
from pathlib import Path

from msgspec import Struct

from harness import plugins
from harness.api import Cluster
from harness.api.backend import Backend, Host, Hosts
from harness.api.machine import Capability, ClusterConfig, require
from harness.api.system import set_up
from harness.errors import AckedError
from harness.files import safe_io
from harness.files.scratch import Scratch
from harness.limits import MOST_NODES
from harness.record.run_directory import ELSEWHERE
from harness.run.start import capabilities
from harness.scenario import assembly, plugin_facts
from harness.scenario.scenario import Scenario, node_names

LEAST_FREE_BYTES = 16 << 20


def require_host(backends: Iterable[str], results: Path) -> None:
    """Check that the backends can run here and write to `results`. If not, raise an AckedError with advice."""
    for name in dict.fromkeys(backends):
        backend = plugins.make(Backend, name)
        backend.refuse_directory(results)
        if plugins.implements(backend, Backend.probe_host):
            with trial_directory(results) as directory:
                require(backend.probe_host(directory))


def trial_directory(results: Path) -> Scratch:
    """Return a temporary directory in `results` or its nearest existing parent. Raises AckedError."""
    with safe_io.explain_write_errors(results, ELSEWHERE):
        try:
            place = next(filter(os.path.lexists, (results, *results.parents)), results)
            place = safe_io.resolve(place).absolute()
            with tempfile.TemporaryFile(dir=place) as file:
                os.posix_fallocate(file.fileno(), 0, LEAST_FREE_BYTES)
            return Scratch(place)
        except OSError as error:
            error.filename = results  # the user does not know the temporary name
            raise


Subject = Scenario | tuple[Capability, ...]
"""The thing to check: a scenario, or the capabilities that a fault needs."""


class BackendSupport(Struct, frozen=True):
    """Whether a scenario or fault works on one backend. `works` is None if only a run can determine that."""

    works: bool | None
    why: str = ""


def by_backend(subjects: Mapping[str, Subject]) -> dict[str, dict[str, BackendSupport]]:
    """Return the support for each subject on each installed backend, without starting any machines."""
    support = {
        backend: on_backend(backend, subjects, start=False) for backend in plugins.installed("acked.backends")
    }
    return {name: {backend: support[backend][name] for backend in support} for name in subjects}


def on_backend(
    backend: str, subjects: Mapping[str, Subject], *, start: bool = True
) -> Mapping[str, BackendSupport]:
    """Return the support for each subject on one backend. This forks, so call it before starting any thread.

    If `start` is true, local machines are started briefly to check that the system's programs are installed.
    """
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    with Scratch() as directory, receiver:
        child = context.Process(target=_answer, args=(backend, subjects, directory, start, sender))
        with sender:
            child.start()
        try:
            answers: Mapping[str, BackendSupport] = receiver.recv()
        except EOFError:
            crashed = BackendSupport(None, "the process that checked this backend crashed")
            return dict.fromkeys(subjects, crashed)
        finally:
            child.kill()
            child.join()
    return answers


def _answer(
    name: str, subjects: Mapping[str, Subject], directory: Path, start: bool, parent: Connection
) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent ends this process
    try:
        with plugins.translate_errors(f"the backend {name}"):
            trial = _MachineTrial(name, directory, start=start)
            trial.backend.enter()
            answers = trial.backend.run_event_loop(trial.check_all(subjects))
    except AckedError as error:
        answers = dict.fromkeys(subjects, BackendSupport(False, " ".join(str(error).split())))
    parent.send(answers)


def _find_missing_servers(scenario: Scenario | None) -> str:
    if scenario is None:
        return ""
    checks = plugins.import_builtin("find-servers")(scenario.system, scenario.settings)
    return "; ".join(check.detail for check in checks if not check.ok)


class _MachineTrial:
    """Checks scenarios and faults on one backend. It starts machines only once for each build of a system."""

    def __init__(self, name: str, directory: Path, *, start: bool) -> None:
        backend = plugins.make(Backend, name)
        placeholders = Hosts(hosts=(Host(host="127.0.0.1"),) * MOST_NODES)
        self.backend = backend.on_hosts(placeholders) if backend.needs_hosts else backend
        self._directory = directory
        self._may_start = start
        self._clusters: dict[int, Cluster] = {}
        """A cluster for each number of nodes. These are never started, and only show their capabilities."""
        self._refusals: dict[object, str | None] = {}
        """For each build that was checked, why it cannot run here. The value is empty or None if it can."""

    async def check_all(self, subjects: Mapping[str, Subject]) -> dict[str, BackendSupport]:
        """Return the support for each subject, under the subject's key."""
        return {key: await self._check(subject) for key, subject in subjects.items()}

    async def _check(self, subject: Subject) -> BackendSupport:
        """Return whether the backend can run the given scenario, or has the given capabilities."""
        scenario = subject if isinstance(subject, Scenario) else None
        # `build` identifies the server's programs. It is None if the subject is not a scenario.
        build = scenario and (
            scenario.system,
            *map(scenario.settings.get, ("version", "build", "upgrade_to")),
        )
        if scenario and plugin_facts.is_endpoints(
            scenario.backend
        ):  # a check would write to a user's database
            return BackendSupport(None, "the scenario needs a database of your own")
        no_programs = self.backend.no_shell or self.backend.simulated
        if scenario and no_programs and not plugin_facts.can_simulate(scenario.system):
            return BackendSupport(False, f"{scenario.system} cannot be simulated")
        if scenario and self.backend.no_shell:
            return BackendSupport(False, self.backend.no_shell)
        if not (self.backend.remote or self.backend.no_shell) and build not in self._refusals:
            self._refusals[build] = (
                await self._start(scenario) if self._may_start else _find_missing_servers(scenario)
            )
        try:
            why = self._refusals.get(build) or self._lacking(subject)
        except AckedError as error:
            why = str(error)
        if why:
            return BackendSupport(False, why)
        if self.backend.remote:
            return BackendSupport(
                None, "depends on what the hosts permit, which is checked when a run starts"
            )
        return BackendSupport(True)

    def _lacking(self, subject: Subject) -> str | None:
        """Return which capability the backend lacks for a subject, or None if it has all of them."""
        nodes = subject.nodes if isinstance(subject, Scenario) else 1
        if nodes not in self._clusters:
            self._clusters[nodes] = self._cluster(nodes)
        cluster = self._clusters[nodes]
        if not isinstance(subject, Scenario):
            reasons = (
                cluster.missing.get(need.__name__, f"the fault needs {capabilities.describe(need)}")
                for need in subject
                if not capabilities.is_supported(need, cluster, None)
            )
            return next(map(str, reasons), None)
        system = assembly.system(subject)
        plan = {id_: (step, assembly.fault(step, system)) for id_, step in enumerate(subject.injections)}
        chosen = capabilities.apply_fallbacks(plan, cluster=cluster, system=system)
        return capabilities.lacking(chosen.values(), cluster=cluster, system=system)

    async def _start(self, scenario: Scenario | None) -> str | None:
        """Start the machines and set up the system. Return an error message, or None on success."""
        try:
            async with contextlib.AsyncExitStack() as afterwards:
                cluster = self._cluster(scenario.nodes if scenario else 1)
                afterwards.push_async_callback(cluster.down)
                await cluster.up()
                if scenario:
                    system = assembly.system(scenario)
                    afterwards.push_async_callback(system.disconnect)
                    with plugins.translate_errors(scenario.system):
                        await set_up(system, cluster)
        except AckedError as error:
            return str(error)
        return None

    def _cluster(self, nodes: int) -> Cluster:
        return self.backend.cluster(ClusterConfig(names=node_names(nodes), directory=self._directory))
