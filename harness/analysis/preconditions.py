"""Keeps a run in which nothing happened from passing.

A run is vacuous if no client's write was acknowledged, if an injection or a heal lacks evidence, or if it missed
a premise. A vacuous run can show a violation, but can't show that a promise holds.

Every fault that the user asked for must have had an effect. An optional step, or one that a search drew, may be
idle, provided that another fault had an effect.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from harness.api.checker import CheckResult, Finding, doubt, result_of
from harness.api.injection import Effect, Episode, Proof
from harness.api.machine import describe_deaths
from harness.api.system import OPERATOR_WAITS
from harness.history.record.result import Fact, FaultTally
from harness.history.record.run_state import RunState
from harness.scenario.scenario import FaultStep
from harness.text import plural

NAME = "soundness"


def judge(
    state: RunState | None,
    episodes: Sequence[Episode],
    *,
    acknowledged: int,
    planned: int,
    optional: Collection[int] = (),
    premises: Sequence[Fact] = (),
    generated: bool = False,
    recovery_expected: bool = True,
    killed: bool = False,
) -> CheckResult:
    """Return `passed` if the run can prove something, and otherwise `inconclusive` with the reasons.

    `acknowledged` counts the clients' writes, and `planned` the steps of the fault plan. `optional` are the ids of
    the optional steps. `killed` means that the harness left no verdict. `state` is None if the harness was killed
    before the end of the run.
    """
    findings = (
        *_of_state(state, acknowledged, killed=killed),
        *_of_episodes(state, episodes, planned, optional, generated=generated),
        *(doubt(f"a premise was missed: {each.text}") for each in premises if each.applies and not each.met),
        *_of_recovery(state, expected=recovery_expected),
    )
    faults = [episode for episode in episodes if not episode.compared]
    healed = sum(map(_is_proved, faults))
    idle = sum(episode.idle for episode in faults)
    sound = f"{plural(acknowledged, 'write')} of clients, {plural(healed, 'fault')} with evidence"
    if idle:
        sound += f", {idle} idle"
    summary = findings[0].title if findings else sound
    if len(findings) > 1:
        summary += f", and {len(findings) - 1} more"
    counts = {"episodes": len(episodes), "proved": healed, "idle": idle}
    return result_of(NAME, summary, findings, figures={"acknowledged_by_clients": acknowledged, **counts})


def tally(
    planned: Sequence[FaultStep], episodes: Sequence[Episode], optional: Collection[int] = ()
) -> FaultTally:
    """Return what became of the planned faults. The plan foresees that the `optional` episodes may be idle."""
    faults = [each for each in episodes if not each.compared and not _never_struck(each)]
    declined = [each for each in episodes if _never_struck(each) and OPERATOR_WAITS in str(each.error)]
    missing = Counter(step.fault for step in planned) - Counter(each.fault for each in (*faults, *declined))
    return FaultTally(
        waited=bool(declined),
        proved=sum(map(_is_proved, faults)),
        skipped=tuple(missing.elements()),
        idle=tuple(each.fault for each in faults if each.idle and each.id not in optional),
        unproved=tuple(each.fault for each in faults if not (each.idle or _is_proved(each))),
    )


def _is_proved(episode: Episode) -> bool:
    return episode.injection_proven and episode.heal_proven


def _never_struck(episode: Episode) -> bool:
    """Return whether a fault found no target, or was not yet due when the run ended."""
    return episode.error is not None and episode.idle and episode.injected_ns is None


def _of_state(state: RunState | None, acknowledged: int, *, killed: bool) -> Iterator[Finding]:
    if state is None:
        yield doubt("the harness was killed before the run was over")
    elif killed:
        yield doubt("the harness was killed before it had judged the run")
    elif state.interrupted:
        yield doubt("the run was interrupted")
    if not acknowledged:
        yield doubt("no write of a client was acknowledged")


def _of_episodes(
    state: RunState | None,
    episodes: Sequence[Episode],
    planned: int,
    optional: Collection[int],
    *,
    generated: bool,
) -> Iterator[Finding]:
    stopped_ns = None if state is None else state.final_cut_ns or state.stopped_ns
    for episode in episodes:
        if not (episode.idle and (generated or episode.id in optional)):
            yield from _of_injection(episode, late=_is_late(episode, stopped_ns), generated=generated)
        yield from _of_heal(episode)
    faults = [episode for episode in episodes if not episode.compared]
    if (generated or optional) and faults and all(each.idle or _is_late(each, stopped_ns) for each in faults):
        missed = (what for episode in faults for what in _missed(episode.injected))
        yield doubt("no fault had any effect while the clients ran", *missed)
    if missing := planned - len(faults):
        yield doubt(f"{missing} of {planned} faults were never injected")


def _is_late(episode: Episode, stopped_ns: int | None) -> bool:
    """Return whether a fault struck only after the clients had stopped."""
    return stopped_ns is not None and episode.injected_ns is not None and episode.injected_ns >= stopped_ns


def _of_recovery(state: RunState | None, *, expected: bool) -> Iterator[Finding]:
    if state is None or state.stopped_ns is None:
        return
    if state.recovered is False:
        if not expected:
            return
        yield doubt(
            "the system did not recover: no write was acknowledged after the faults were healed",
            *describe_deaths(state.deaths),
        )
    elif state.recovered is None:
        yield doubt("the run ended before it was known whether the system recovers")
    if state.unsettled:
        yield doubt("the nodes did not settle", state.unsettled, *describe_deaths(state.deaths))


def _of_injection(episode: Episode, *, late: bool, generated: bool) -> Iterator[Finding]:
    what = _label(episode)
    if _never_struck(episode):
        yield doubt(f"{what} was never injected: {episode.error}")
    elif episode.error is not None:
        yield doubt(f"{what} went wrong", episode.error)
    if episode.injected_ns is None:
        if episode.error is None:
            yield doubt(f"{what} was never injected")
    elif not episode.injection_proven or (
        episode.spared and not (generated or episode.has_effect(Effect.SWITCHED_OVER))
    ):
        yield doubt(f"nothing shows that {what} acted", *_missed(episode.injected))
    elif late and not generated and not episode.compared:
        yield doubt(f"{what} struck only after the clients had stopped")


def _of_heal(episode: Episode) -> Iterator[Finding]:
    if episode.injected_ns is not None and not episode.heal_proven:
        yield doubt(f"nothing shows that {_label(episode)} was healed", *_missed(episode.healed))


def _label(episode: Episode) -> str:
    return f"{episode.fault} on {', '.join(episode.aimed_at)}" if episode.aimed_at else episode.fault


def _missed(proofs: Sequence[Proof]) -> tuple[str, ...]:
    return tuple(proof.what for proof in proofs if not proof.shown)
