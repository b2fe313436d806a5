"""The result of a run: the content of `results.json`.

A cause: findings that have one reason, reported once.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Annotated

from msgspec import Meta, Struct

from harness.api.checker import CheckResult, ExplanationStep
from harness.api.configuration import Measurement, ServerSetting
from harness.api.contract import Guarantee
from harness.api.injection import Injection
from harness.api.machine import UnexpectedExit
from harness.api.system import ServerOrigin
from harness.history.history import Whole
from harness.text import lost_of
from harness.verdict import Verdict

Ids = Annotated[str, Meta(pattern=r"^([0-9]{1,19}([,-][0-9]{1,19})*)?$")]
"""Ids of operations as ascending ranges, such as "4-9,11"."""


class RootCause(Struct, frozen=True, kw_only=True):
    """One cause of findings. With the verdict `passed`, it is a loss that the contract permits.

    `key` is "checker/clause/shape", as far as the checker names a clause and a shape. Seeds, node names and times
    don't change the key, so it groups the findings of different runs. `title` says what broke, and `sentence` why.
    `sentence` and `steps` may be empty.
    """

    verdict: Verdict
    checker: str
    clause: str = ""
    key: str
    title: str
    sentence: str = ""
    steps: tuple[ExplanationStep, ...] = ()
    consequences: tuple[str, ...] = ()
    """What followed from the cause, such as "194 reads had seen the lost writes"."""
    findings: tuple[tuple[int, int], ...] = ()
    """The folded findings, each as the index of its check and its index in that check."""
    injections: tuple[int, ...] = ()
    """The ids of the fault injections that matter, the main one first."""
    operation: int | None = None
    """The id of the operation that the steps are about."""
    operations: Ids = ""
    """The operations that went wrong."""
    lost: Ids = ""
    """The acknowledged writes that were lost through this cause."""
    lost_write: int | None = None
    """The id of one of those writes. It differs from `operation` if the steps are about a write that survived."""
    lost_ns: Whole | None = None
    """When the loss of `lost_write` became certain."""


def gravest_title(verdict: Verdict, causes: Iterable[RootCause]) -> str:
    """Return the title of the first cause with this verdict."""
    return next((cause.title for cause in causes if cause.verdict is verdict), "no cause was recorded")


def packed(ids: Iterable[int]) -> str:
    """Return ids as ranges. Negative ids, which stand for initial contents, are left out."""
    found = {each for each in ids if each >= 0}
    firsts = sorted(each for each in found if each - 1 not in found)
    lasts = sorted(each for each in found if each + 1 not in found)
    return ",".join(str(a) if a == b else f"{a}-{b}" for a, b in zip(firsts, lasts, strict=True))


def ranges(ids: str) -> Iterator[range]:
    """Yield the ranges of `packed` ids."""
    for part in ids.split(","):
        if ends := [int(end) for end in part.split("-") if end]:
            yield range(ends[0], ends[-1] + 1)


P99_WRITES = 100
"""A 99th percentile needs this many writes."""


class Rpo(Struct, frozen=True, kw_only=True):
    """The lost acknowledged writes: their number, their size, and the time span that they cover."""

    operations: int = 0
    bytes: int = 0
    seconds: float = 0.0


class Latency(Struct, frozen=True, kw_only=True):
    """Time from call to acknowledgement of writes, in seconds; None if too few were acknowledged."""

    p50: float | None = None
    p99: float | None = None


class Stretch(Struct, frozen=True, kw_only=True):
    """The writes that clients called during a named injection.

    A write counts as `acknowledged` only if its answer came within the stretch.
    """

    injection: str
    seconds: float
    called: int
    acknowledged: int
    degraded: int
    latency: Latency


class Outage(Struct, frozen=True, kw_only=True):
    """A time in which the clients called, and the system acknowledged no write.

    `faults` names the faults that were active, such as "kill of n1". An outage has not `ended` if the system never
    acknowledged a write again without an operator. `seconds` then reaches to the clients' last call.
    """

    from_ns: int
    seconds: float
    faults: tuple[str, ...]
    ended: bool


class Saturation(Struct, frozen=True, kw_only=True):
    """The time in which the harness, and not the system, limited the rate.

    In these `seconds` the clients called `rate` operations a second, and their thread got the fraction `cpu` of
    one CPU. It spent nearly all the rest waiting for a CPU.
    """

    seconds: float
    rate: int
    cpu: float


class FaultTally(Struct, frozen=True, kw_only=True):
    """What became of the planned faults. A list names a fault once for each step of the plan.

    A `skipped` fault was never injected, or its fallback was. An `idle` fault had nothing to act on. An `unproved`
    fault lacks evidence of its injection or its heal. If the operator `waited` for the old primary, because no
    replica was safe to promote, that promotion is in no list.
    """

    proved: int = 0
    skipped: tuple[str, ...] = ()
    idle: tuple[str, ...] = ()
    unproved: tuple[str, ...] = ()
    waited: bool = False


class Fact(Struct, frozen=True, kw_only=True):
    """What a run shows about a precondition. Unless the precondition `applies`, its failure has no question for the system.

    If clients tried a primary under a fault, they did so for `waited_s`. The primary acknowledged the first of
    their new writes `gave_up_s` after the fault struck, and left its role after `stepped_down_s`. None is never.
    """

    that: str
    met: bool
    text: str
    applies: bool = True
    waited_s: float | None = None
    gave_up_s: float | None = None
    stepped_down_s: float | None = None


class RunResult(Struct, frozen=True, kw_only=True):
    """The verdict and the figures of a run.

    `skipped` names a missing capability, and `error` a failure of the harness or a node. `rto` is the length in
    seconds of the longest outage since the first fault. It is None if there was none, or if one never ended.
    `looked_for` counts the acknowledged writes that the final reads covered. If that is 0, then `lost`,
    `permitted`, `forbidden` and `rpo` are None.

    A failover counts in `failovers` only if the old primary acknowledged writes until the fault and stayed away,
    and the final reads come from its successor.
    """

    name: str
    verdict: Verdict
    mode: str
    seed: int
    system: str = ""
    """The name that the system reports. Empty if the run was not applicable."""
    version: str = ""
    """The version that the server reported; empty if it reported none."""
    server: ServerOrigin | None = None
    """Where the server of the first primary came from; None if the system does not know."""
    settings: tuple[ServerSetting, ...] = ()
    """The first primary's settings that bear on durability, and those that Acked needs."""
    guarantee: Guarantee | None = None
    """What the scenario demands beyond the contract of the mode."""
    backend: str = ""
    clients_s: float = 0.0
    """How long the clients worked; virtual time in a simulation."""
    faults: FaultTally = FaultTally()
    acknowledged: int = 0
    failed_operations: int = 0
    unknown: int = 0
    looked_for: int = 0
    lost: int | None = None
    permitted: int | None = None
    forbidden: int | None = None
    rpo: Rpo | None = None
    rto: float | None = None
    outages: tuple[Outage, ...] = ()
    failovers: int = 0
    latency: Latency = Latency()
    saturation: Saturation | None = None
    """None if the harness kept up, and in a simulation."""
    stretches: tuple[Stretch, ...] = ()
    """Empty unless the scenario names an injection."""
    measurement: Measurement | None = None
    """What an acknowledgement waits for, if the run is a probe."""
    checks: tuple[CheckResult, ...] = ()
    causes: tuple[RootCause, ...] = ()
    """The findings of all checks, folded by cause. The gravest comes first."""
    injections: tuple[Injection, ...] = ()
    preconditions: tuple[Fact, ...] = ()
    skipped: str | None = None
    applies: bool = True
    """False if the preconditions can't be met. `skipped` then says why."""
    interrupted: bool = False
    error: str | None = None
    warnings: tuple[str, ...] = ()
    """Problems that do not affect the verdict, such as a failed teardown."""
    unexpected_exits: tuple[UnexpectedExit, ...] = ()
    """Processes that died without a fault."""
    seconds: Mapping[str, float] = {}
    """How long each phase of the run took."""

    @property
    def headline(self) -> str:
        """The finding in one line, without the verdict."""
        if self.verdict is Verdict.FAILED:
            return _forbidden(self) if self.forbidden else gravest_title(self.verdict, self.causes)
        if self.error:
            return self.error.strip().partition("\n")[0]
        if self.skipped:
            return (
                f"{'the run was skipped' if self.applies else 'the failure does not apply'}: {self.skipped}"
            )
        if self.verdict is Verdict.PASSED:
            return _kept(self)
        if self.interrupted and self.verdict is Verdict.INCONCLUSIVE:
            return "the run was interrupted" + ("" if self.checks else " before it could be judged")
        if not self.checks:
            return "the run ended before it could be judged"
        return gravest_title(self.verdict, self.causes)


def _forbidden(result: RunResult) -> str:
    lost = lost_of(result.lost or 0, result.acknowledged)
    what = "it" if result.forbidden == result.lost else f"{result.forbidden:,} of these losses"
    return f"{lost}, and {'the scenario' if result.guarantee else result.mode} forbids {what}"


def _kept(result: RunResult) -> str:
    if result.lost is None:
        return "no check found a violation, but lost writes were not looked for"
    lost = lost_of(result.lost, result.looked_for)
    return f"{lost}, and {result.mode} permits it" if result.lost else lost
