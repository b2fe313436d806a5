"""The worker process that simulates runs, one after another, to avoid starting Python for each run.

A worker may be on another host, so it returns the contents of files instead of their paths.
"""

import contextlib
import gc
import hashlib
import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from harness import host
from harness.api.protocol import ProtocolSearch, ProtocolState
from harness.errors import HarnessError
from harness.files import safe_io
from harness.files.scratch import Scratch, in_memory
from harness.masking import Mask
from harness.record import node_events, run_directory
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.record.summary import RunSummary, summarize
from harness.run import lifecycle
from harness.scenario import secret_variables
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
lazy from harness.features.protocol_simulation import protocol


class SimulationRequest(Struct, frozen=True, kw_only=True):
    """A run to simulate within `limit_s` of real time. With `twice`, the run is repeated to check determinism."""

    scenario: Scenario
    limit_s: float
    twice: bool = False
    with_files: bool = False
    protocol: ProtocolSearch | None = None
    variables: Mapping[str, str] = field(default_factory=secret_variables.exported)
    """The secrets that the scenario refers to. A worker may not have inherited them."""


class SimulationReply(Struct, frozen=True):
    """The result of a simulated run, with the hash of its recording and its files."""

    summary: RunSummary
    unreached: tuple[ProtocolState, ...] = ()
    """The states that the protocol simulator did not reach."""
    schedule: bytes = b""
    """The content of the file that replays a violation in the protocol simulator."""
    digest: str = ""
    files: Mapping[str, bytes] = {}


def simulate(request: SimulationRequest) -> SimulationReply:
    """Simulate a run in a temporary directory. An exception or nondeterminism gives the verdict `error`."""
    os.environ.update(request.variables)
    with _deferred_gc(), Scratch(in_memory()) as scratch:
        directory = scratch / "run"
        try:
            if request.protocol:
                unchecked = summarize(unchecked_result(request.scenario))
                return SimulationReply(*protocol.perform(request.protocol, unchecked))
            reply = _simulate(request.scenario, directory)
            if request.twice:
                safe_io.remove_tree(directory)
                if (again := _simulate(request.scenario, directory).digest) != reply.digest:
                    raise HarnessError(
                        f"the same seed gave two different simulations: {reply.digest} and {again}"
                    )
        except Exception as error:
            failed = unchecked_result(request.scenario, error=f"{type(error).__name__}: {error}")
            reply = SimulationReply(summary=summarize(failed))
        paths = (path for path in directory.rglob("*") if request.with_files and path.is_file())
        return replace(reply, files={str(path.relative_to(directory)): safe_io.read(path) for path in paths})


def unchecked_result(
    scenario: Scenario, *, skipped: str | None = None, error: str | None = None, interrupted: bool = False
) -> RunResult:
    """Build a substitute result for a run that was skipped, was interrupted or ended with an error."""
    mask = Mask(scenario)
    return RunResult(
        name=scenario.name,
        verdict=Verdict.ERROR if error else Verdict.INCONCLUSIVE,
        mode=scenario.mode_name,
        seed=scenario.seed,
        skipped=skipped and mask.text(skipped),
        applies=not scenario.does_not_apply,
        error=error and mask.text(error),
        interrupted=interrupted,
    )


def digest(directory: Path) -> str:
    """Hash the files of a simulated run that must be identical whenever the same seed is run again."""
    names = (
        run_directory.HISTORY_FILE,
        run_directory.INJECTIONS_FILE,
        run_directory.STEPS_FILE,
        run_directory.RESULTS_FILE,
    )
    paths = [directory / name for name in names]
    for name in (node_events.DIRECTORY, run_directory.LOGS):
        paths += sorted((directory / name).rglob("*"))
    total = hashlib.sha256()
    for path in filter(Path.is_file, paths):
        total.update(bytes(path.relative_to(directory)) + hashlib.sha256(safe_io.read(path)).digest())
    return total.hexdigest()[:16]


def serve() -> None:
    """Answer the requests on standard input until it ends. Each request and each reply is one line of JSON."""
    with os.fdopen(os.dup(1), "wb") as replies:
        os.dup2(2, 1)  # prevent a plugin's output from corrupting the replies
        for line in sys.stdin.buffer:
            reply = simulate(msgspec.json.decode(line, type=SimulationRequest))
            replies.write(msgspec.json.encode(reply) + b"\n")
            replies.flush()


def _simulate(scenario: Scenario, directory: Path) -> SimulationReply:
    safe_io.make_directory(directory, exist_ok=False)
    summary = summarize(lifecycle.perform(Recording(directory, scenario)))
    return SimulationReply(summary=summary, digest=digest(directory))


@contextlib.contextmanager
def _deferred_gc() -> Iterator[None]:
    """Save time by postponing garbage collection until the block ends, and then collecting only new objects."""
    with host.rare_garbage_collection():
        try:
            yield
        finally:
            gc.collect(0)


if __name__ == "__main__":
    serve()
