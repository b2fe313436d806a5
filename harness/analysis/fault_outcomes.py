"""Checks that the faults of a run did what the scenario planned, and counts them by outcome.

An `Injection` is the record of one fault. Each injection must meet four requirements:

1. It was injected without an error.
2. Its evidence shows an effect on every target.
3. It was injected before the clients stopped.
4. Its evidence shows that it was healed.

Some faults cannot be expected to meet all of them:

- An *optional* fault may miss some or all of its targets. A fault that misses all of them is *idle*.
- A *generated* fault, which the fuzzer has planned at random, is optional and may also come too late.
- A further round of a repeated fault may come too late, because the end of the run can fall into any round.
- A switchover may miss some of its targets. A generated one may remain unfinished if another fault disrupts it.
- A promotion that Acked itself forces at the end of a run is not a planned fault, and always comes late.

Even so, at least one planned fault must have had an effect while the clients ran.

`FaultOutcomes` reports the unmet requirements as inconclusive findings. `tally` only counts, for the reports.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from msgspec import Struct

from harness.api.checker import Finding, Uncertainty, inconclusive_finding
from harness.api.injection import Effect, Evidence, Injection, Omission
from harness.api.runbook import SWITCHOVER
from harness.api.steps import Inject
from harness.record.result import FaultTally


class FaultOutcomes(Struct, frozen=True, kw_only=True):
    """The injections of a run, with what the scenario expected of them."""

    injections: Sequence[Injection]
    planned: int
    """The number of planned faults. A repeated fault counts once."""
    optional: Collection[int]
    """The ids of the optional faults."""
    generated: bool
    stopped_ns: int | None
    """When the clients stopped, if that is known."""

    @property
    def proved(self) -> int:
        """The number of the scenario's injections that took effect and were healed."""
        return sum(map(_took_effect_and_healed, _without_forced_promotions(self.injections)))

    @property
    def idle(self) -> int:
        """The number of the scenario's injections that certainly had no effect."""
        return sum(injection.idle for injection in _without_forced_promotions(self.injections))

    def check_each(self) -> Iterator[Finding]:
        """Yield a finding for each requirement that an injection does not meet, and one for missing faults."""
        for injection in self.injections:
            if self._is_disrupted_switchover(injection):
                continue
            is_permitted_miss = injection.idle and self._is_optional(injection)
            if not is_permitted_miss and not self._is_surplus_round(injection):
                yield from _check_injected(injection)
                yield from self._check_effect(injection)
            yield from _check_healed(injection)
        begun_count = sum(
            injection.repeats is None for injection in _without_forced_promotions(self.injections)
        )
        if begun_count < self.planned:
            yield _untested_finding(
                f"{self.planned - begun_count} of {self.planned} faults were never injected"
            )

    def check_any_effect(self) -> Iterator[Finding]:
        """Yield a finding if no fault had an effect in time, although `check_each` may permit each miss."""
        faults = _without_forced_promotions(self.injections)
        if not faults or not (self.generated or self.optional):
            return
        if all(fault.idle or self._is_late(fault) for fault in faults):
            observations = [what for fault in faults for what in _unconfirmed(fault.injected)]
            yield _untested_finding("no fault had any effect while the clients ran", *observations)

    def _check_effect(self, injection: Injection) -> Iterator[Finding]:
        if injection.injected_ns is None:
            return
        may_miss_targets = self._is_optional(injection) or injection.has_effect(Effect.SWITCHED_OVER)
        may_be_late = self.generated or _is_forced_promotion(injection)
        missed_targets = (*injection.spared, *injection.unconfirmed_targets)
        if not injection.injection_proven or (missed_targets and not may_miss_targets):
            yield _untested_finding(
                f"nothing shows that {_describe(injection)} took effect", *_unconfirmed(injection.injected)
            )
        elif self._is_late(injection) and not may_be_late:
            yield _untested_finding(f"{_describe(injection)} was injected only after the clients had stopped")

    def _is_optional(self, injection: Injection) -> bool:
        return self.generated or injection.step in self.optional

    def _is_late(self, injection: Injection) -> bool:
        if self.stopped_ns is None or injection.injected_ns is None:
            return False
        return injection.injected_ns >= self.stopped_ns

    def _is_surplus_round(self, injection: Injection) -> bool:
        """Return whether a repeated fault began a further round just as the run ended."""
        if injection.repeats is None:
            return False
        if injection.error:
            return injection.omission is Omission.RUN_ENDED
        return self._is_late(injection)

    def _is_disrupted_switchover(self, injection: Injection) -> bool:
        """Return whether a generated switchover is unconfirmed, and overlapped a fault that took effect."""
        if not self.generated or injection.fault != SWITCHOVER:
            return False
        if injection.injection_proven or injection.error:
            return False
        effective = [
            other for other in self.injections if other.injection_proven and not self._is_late(other)
        ]
        return any(_overlap(injection, other) for other in effective)


def tally(
    planned: Sequence[Inject], injections: Sequence[Injection], optional: Collection[int] = ()
) -> FaultTally:
    """Count the planned faults by outcome, for reports. `optional` has the ids of the optional faults."""
    injected = [fault for fault in _without_forced_promotions(injections) if not fault.never_injected]
    # A `promote` step that found no replica safe to promote has done its job, and does not count as skipped.
    declined = [fault for fault in injections if fault.omission is Omission.NO_SAFE_SUCCESSOR]
    # A "type" is the name of a fault, such as "kill". Several injections may have the same type.
    begun_types = Counter(fault.fault for fault in (*injected, *declined) if fault.repeats is None)
    skipped_types = Counter(step.fault for step in planned) - begun_types
    effective_types = {fault.fault for fault in injected if fault.injection_proven}
    # An idle optional fault is worth reporting only if it is a type of disk failure that no server ever met.
    disk_failure_types = {fault.fault for fault in injected if Effect.DISK_FAILED in (fault.effects or ())}
    untested_types = disk_failure_types - effective_types
    notable = [fault for fault in injected if fault.step not in optional or fault.fault in untested_types]
    idle_types = tuple(fault.fault for fault in notable if fault.idle)
    return FaultTally(
        waited=bool(declined),
        proved=sum(map(_took_effect_and_healed, injected)),
        skipped=tuple(skipped_types.elements()),
        idle=idle_types,
        partial=tuple(sorted(effective_types.intersection((*skipped_types, *idle_types)))),
        unproved=tuple(
            fault.fault for fault in injected if not (fault.idle or _took_effect_and_healed(fault))
        ),
    )


def _check_injected(injection: Injection) -> Iterator[Finding]:
    description = _describe(injection)
    if injection.error is None:
        if injection.injected_ns is None:
            yield _untested_finding(f"{description} was never injected")
    elif injection.never_injected:
        yield _untested_finding(f"{description} was never injected: {injection.error}")
    elif injection.injection_proven:
        label = f"fault-error/{injection.fault}"
        yield inconclusive_finding(
            f"{description} went wrong", injection.error, label=label, uncertainty=Uncertainty.TIMEOUT
        )
    else:
        yield _untested_finding(f"{description} went wrong", injection.error)


def _check_healed(injection: Injection) -> Iterator[Finding]:
    if injection.injected_ns is not None and not injection.heal_proven:
        yield inconclusive_finding(
            f"nothing shows that {_describe(injection)} was healed",
            *_unconfirmed(injection.healed),
            label=f"not-healed/{injection.fault}",
            uncertainty=Uncertainty.TIMEOUT,
        )


def _without_forced_promotions(injections: Sequence[Injection]) -> list[Injection]:
    return [injection for injection in injections if not _is_forced_promotion(injection)]


def _is_forced_promotion(injection: Injection) -> bool:
    return bool(injection.compared)  # no other injection has this field set


def _took_effect_and_healed(injection: Injection) -> bool:
    return injection.injection_proven and injection.heal_proven


def _overlap(first: Injection, second: Injection) -> bool:
    return first.from_ns <= (second.until_ns or 0) and second.from_ns <= (first.until_ns or 0)


def _untested_finding(title: str, *lines: str) -> Finding:
    return inconclusive_finding(title, *lines, uncertainty=Uncertainty.UNTESTED)


def _describe(injection: Injection) -> str:
    nodes = ", ".join(injection.intended_targets)
    return f"{injection.fault} on {nodes}" if nodes else injection.fault


def _unconfirmed(observations: Sequence[Evidence]) -> list[str]:
    return [evidence.what for evidence in observations if not evidence.shown]
