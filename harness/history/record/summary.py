"""The JSON summaries of runs. `acked list schemas` publishes them."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Self

from msgspec import Struct
from msgspec.structs import replace

from harness.api.checker import CheckResult
from harness.api.configuration import Measurement, ServerSetting
from harness.api.injection import Effect, only_planned_work
from harness.api.machine import UnexpectedExit
from harness.api.runbook import struck
from harness.api.system import ServerOrigin
from harness.history.record.result import (
    Fact,
    FaultTally,
    Latency,
    Outage,
    RootCause,
    Rpo,
    RunResult,
    Saturation,
)
from harness.verdict import NOT_APPLICABLE, Verdict


class CheckLine(Struct, frozen=True, kw_only=True):
    """The summary of one check. A check that did not apply has no verdict, and its summary says why."""

    checker: str
    verdict: Verdict | None
    applies: bool = True
    summary: str

    @classmethod
    def of(cls, check: CheckResult) -> Self:
        """Summarize a check."""
        verdict = None if check.outcome == NOT_APPLICABLE else check.verdict
        return cls(checker=check.checker, verdict=verdict, applies=check.applies, summary=check.summary)

    @property
    def outcome(self) -> str:
        """The word to show."""
        return self.verdict or NOT_APPLICABLE

    @property
    def reason(self) -> str:
        """The summary, to be shown beside the outcome."""
        return self.summary.removeprefix(f"{NOT_APPLICABLE}: ")


class FirstTry(Struct, frozen=True, kw_only=True):
    """The first of two tries of a run. `starved` describes a shortage of CPU time, if there was one."""

    verdict: Verdict
    why: str
    lost: int | None = None
    starved: str | None = None
    directory: str


class Confidence(Struct, frozen=True, kw_only=True):
    """The strength of the evidence that failovers lose no write.

    `tally` gives the counts in words. `sentence` adds the bound, and is None unless the runs justify one.
    `weaknesses` are whole sentences.
    """

    writes: int
    lost: int
    failovers: int
    tally: str
    sentence: str | None
    weaknesses: tuple[str, ...]


class RunSummary(Struct, frozen=True, kw_only=True):
    """The output of `acked run --json`, and a run in the result of a batch.

    Most fields come from `RunResult`, and `seconds` is the total duration. Only the runs of a batch have a
    `title`, which is the same on all backends. Only those of the matrix have a `fault`, which names
    their failure or their single fault. A run is `flaky` if it passed only after a `first_try` without a verdict.
    """

    name: str
    title: str = ""
    backend: str = ""
    mode: str
    system: str = ""
    version: str = ""
    server: ServerOrigin | None = None
    settings: tuple[ServerSetting, ...] = ()
    fault: str | None = None
    variant: str = ""
    verdict: Verdict
    headline: str = ""
    causes: tuple[RootCause, ...] = ()
    """The causes, without their lists of findings and operations."""
    seed: int
    clients_s: float = 0.0
    faults: FaultTally = FaultTally()
    acknowledged: int
    failed_operations: int
    unknown: int
    looked_for: int
    lost: int | None
    permitted: int | None
    forbidden: int | None
    only_planned_work: bool = False
    """No machine failed: the faults were clean shutdowns, switchovers and delays."""
    rpo: Rpo | None
    rto: float | None
    outages: tuple[Outage, ...] = ()
    failovers: int = 0
    latency: Latency
    saturation: Saturation | None = None
    measurement: Measurement | None = None
    checks: tuple[CheckLine, ...]
    preconditions: tuple[Fact, ...] = ()
    skipped: str | None
    applies: bool = True
    interrupted: bool
    error: str | None
    warnings: tuple[str, ...]
    unexpected_exits: tuple[UnexpectedExit, ...] = ()
    seconds: float
    directory: str | None
    first_try: FirstTry | None = None
    flaky: bool = False

    @property
    def outcome(self) -> str:
        """The text for tables."""
        if self.skipped:
            return "skipped" if self.applies else "does not apply"
        return f"{self.verdict}, flaky" if self.flaky else self.verdict


def summarise(result: RunResult, *, directory: Path | None) -> RunSummary:
    """Return the summary of a result."""
    checks = map(CheckLine.of, result.checks)
    shared = set(RunResult.__struct_fields__).intersection(RunSummary.__struct_fields__)
    fields = {name: getattr(result, name) for name in shared}
    fields.update(checks=tuple(checks), seconds=round(sum(result.seconds.values()), 3))
    causes = tuple(replace(cause, findings=(), operations="", lost="") for cause in result.causes)
    broken = struck(result.injections, [Effect.DISK_FAILED])  # a server is right to stop there
    unexpected_exits = tuple(
        unexpected_exit
        for unexpected_exit in result.unexpected_exits
        if unexpected_exit.node not in broken or unexpected_exit.status < 0
    )
    fields.update(headline=result.headline, causes=causes, unexpected_exits=unexpected_exits)
    fields.update(only_planned_work=only_planned_work(result.injections) and not result.unexpected_exits)
    place = None if directory is None else str(directory)
    return RunSummary(directory=place, **fields)


class CommandFailure(Struct, frozen=True, kw_only=True):
    """The output of any command with `--json` that ends before it has a result."""

    verdict: Verdict
    error: str
    exit_code: int


def side_by_side(test_cases: Sequence[RunSummary]) -> Mapping[str, Mapping[str, RunSummary]]:
    """Return the test cases that ran on several backends, by their title and by the backend."""
    found: dict[str, dict[str, RunSummary]] = {}
    for test_case in test_cases:
        found.setdefault(test_case.title, {})[test_case.backend] = test_case
    return {title: by_backend for title, by_backend in found.items() if len(by_backend) > 1}


def compared_backends(test_cases: Sequence[RunSummary]) -> tuple[str, ...]:
    """Return the backends that stand side by side, in order."""
    return tuple(
        dict.fromkeys(backend for by_backend in side_by_side(test_cases).values() for backend in by_backend)
    )


class MeasuredValue(Struct, frozen=True):
    """One value in the comparison of modes. `test_case` names the run that shows it."""

    text: str
    detail: str = ""
    test_case: str | None = None

    def __str__(self) -> str:
        return f"{self.text} ({self.detail})" if self.detail and self.test_case else self.text


class Comparison(Struct, frozen=True, kw_only=True):
    """The example comparison of sync modes. Each row has one value for each mode."""

    modes: tuple[str, ...]
    rows: Mapping[str, tuple[MeasuredValue, ...]]


AGAIN = "-again"
"""The suffix of the directory of a retry."""
