"""Analyzes a recorded run: runs the checkers, checks the scenario's expectations, and computes the verdict.

`acked run` does this at the end of a run, and `acked check` can repeat it later. The verdict depends only on the
files in the run's directory, so anyone can reproduce it.

`analyze` converts the files (a `Recording`) into the checkers' input (a `RecordedRun`), and runs these checks:

1. `preconditions`, which checks that the run tested something.
2. `observers`, if a part of Acked failed to collect evidence or to act in the background.
3. The checkers that apply to the run.
4. `servers`, if a server exited or did not resume its work (an *absence*).
5. The checks of the optional features that the scenario switches on.
6. `expectations`, if the scenario has the field `expect`.
7. `omitted-settings`, if Acked could not apply a part of the user's configuration.

The verdict is the most severe one among the checks, and is at least `error` if the run itself ended in an error. A
run that would pass is inconclusive if its final cut did not take place, or if a precondition does not apply.

`_conclude` groups the findings into *causes*, and adds the statistics. If a server is absent or the run ended
early, it omits the causes that only repeat this fact, which does not change the verdict. The remaining steps of
`analyze` add information for the reports, such as quotes from the logs.

*Node events* (`Recording.reports`) are the nodes' own reports of what they did. The *final cut* is the power cut
of all nodes that a scenario can request at the end of the run.
"""

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import starmap
from typing import Any

import msgspec
from msgspec.structs import replace

from harness import host, plugins
from harness.analysis import (
    checking,
    corruption,
    fault_outcomes,
    fault_patterns,
    grouping,
    log_patterns,
    log_quotes,
    observers,
    omitted_settings,
    outages,
    own_causes,
    preconditions,
    recognition,
    rounds,
    servers,
    stated_mode,
    statistics,
    step_outcomes,
)
from harness.analysis.checking import detect_damaged_history, out_of_memory, run_catching_errors
from harness.analysis.grouping import explanation_lines
from harness.api import checker, server_failures
from harness.api.builtin_interfaces import UnknownReplication
from harness.api.checker import (
    Answer,
    CheckResult,
    Diagnosis,
    Effect,
    FailoverCount,
    Finding,
    Limits,
    RecordedRun,
    Results,
    Uncertainty,
    inconclusive_result,
    not_applicable,
    result_of,
)
from harness.api.configuration import Measurement
from harness.api.interfaces import NodeEvents
from harness.api.losses import Losses
from harness.api.progress import NODE_READS
from harness.api.run_state import RunState
from harness.api.steps import rounds_in
from harness.api.system import shortest_timeout_s
from harness.errors import DamagedError
from harness.history.history import without_positions
from harness.record import starvation
from harness.record.recording import Recording
from harness.record.result import ErrorKind, Guarantees, OwnCauses, RootCause, RunResult, Timing
from harness.record.run_directory import RESULTS_FILE
from harness.scenario import added_settings, assembly, plugin_facts
from harness.scenario.scenario import FINAL_CUT, Scenario
from harness.text import plural
from harness.verdict import Verdict, merge

READING = "reading"
"""The name of the placeholder result that is reported when the recorded run does not fit into memory."""


def analyze(recording: Recording, *, limits: Limits | None = None, live: bool = False) -> RunResult:
    """Check a recorded run and return its result.

    Normally, a missing results file means that the harness was killed. Pass `live=True` if the run is still in
    progress and has not written that file yet. A checker that raises an exception gets the verdict `error`.
    Raises UsageError if the directory contains no run, and DamagedError if a file is damaged.
    """
    scenario = recording.scenario
    state = recording.state or RunState()
    if state.skip:
        return unchecked_result(scenario, state, Verdict.INCONCLUSIVE)
    if state.termination.port_conflict or not recording.has_history:
        verdict = Verdict.ERROR if state.termination.error else Verdict.INCONCLUSIVE
        return unchecked_result(scenario, state, verdict)
    limits = limits or Limits()
    killed = not live and not (recording.directory / RESULTS_FILE).exists()
    try:
        with (
            recording.explain_setting_errors(),
            host.limit(limits.memory_limit_mb or host.available_mb()),
            host.rare_garbage_collection(),
        ):
            return _read_and_check(recording, state, limits, killed=killed)
    except MemoryError:  # a run that only just fits can exhaust the memory at any later step
        check = out_of_memory(READING, MemoryError("the recorded run does not fit"))
        verdict = Verdict.ERROR if state.termination.error else check.verdict
        return with_checks(unchecked_result(scenario, state, verdict), [check])


def _read_and_check(recording: Recording, state: RunState, limits: Limits, *, killed: bool) -> RunResult:
    scenario = recording.scenario
    run = build_recorded_run(recording, state, limits)
    for feature in recording.features:
        run = feature.add_evidence(run)
    with detect_damaged_history(run):
        result = _run_checks(run, recording, killed=killed)
        if not plugin_facts.is_simulator(scenario.backend):
            result = _with_hints(result, run, recording)
        result = replace(result, system=recording.system.name, has_primary=run.contract.has_primary)
        if own_causes.has_own_settings(scenario, recording.system):
            patterns = fault_patterns.find(run, result.causes, result.lost)
            result = replace(result, own_causes=OwnCauses(fault_patterns=patterns))
        if not isinstance(recording.system, UnknownReplication):
            guarantees = Guarantees(required_copies=run.contract.guarantee, storage=run.contract.storage)
            result = replace(result, guarantees=guarantees)
        for feature in recording.features:
            result = feature.amend(result, run)
        result = stated_mode.with_advice(result, scenario)
        return own_causes.add_own_causes(result, recording)


def _with_hints(result: RunResult, run: RecordedRun, recording: Recording) -> RunResult:
    """Add warnings about the logs and about outages. Add log quotes and similar known issues to the causes."""
    patterns_by_warning = log_patterns.find_warnings(run, recording.directory, recording.mask)
    warnings = [*result.warnings, *patterns_by_warning]
    if not any(feature.causes_outages for feature in recording.features):
        with contextlib.suppress(DamagedError):  # the verdict does not depend on this file
            starved = starvation.read(recording.directory)
            patience_s = assembly.patience_s(recording.scenario)
            warnings += outages.find_warnings(result.timing.outages, run.injections, starved, patience_s)
    with contextlib.suppress(DamagedError):
        busy = starvation.read_busy(recording.directory)
        result = replace(
            result, timing=statistics.with_disturbances(result.timing, run.injections, run.state, busy)
        )
    causes = log_quotes.add_quotes(result, recording)
    causes = recognition.add_resemblances(causes, run, recording)
    return replace(result, warnings=tuple(warnings), logged_patterns=patterns_by_warning, causes=causes)


def unchecked_result(scenario: Scenario, state: RunState, verdict: Verdict) -> RunResult:
    """Return a result without checks, as for a run that was skipped or failed to start."""
    termination = state.termination
    had_no_clients = state.workload.started_ns is None or termination.port_conflict
    return RunResult(
        name=scenario.name,
        verdict=verdict,
        mode=scenario.mode_name,
        seed=scenario.seed,
        guarantee=scenario.guarantee,
        mode_settings=added_settings.describe_changes(scenario.mode_settings),
        backend=scenario.backend,
        nodes=scenario.nodes,
        faults=fault_outcomes.tally(scenario.injections if state.skip else (), ()),
        applies=not scenario.does_not_apply,
        skipped=state.skip.reason if state.skip else None,
        unsupported=bool(state.skip and state.skip.unsupported),
        interrupted=termination.interrupted,
        error=termination.error,
        error_kind=ErrorKind(
            name=termination.error_type, in_setup=termination.error is not None and had_no_clients
        ),
        warnings=state.incidents.warnings,
        state=state,
    )


def with_checks(result: RunResult, new: Sequence[CheckResult]) -> RunResult:
    """Return a copy of `result` with the `new` checks added, and with its causes and verdict updated."""
    checks, causes = grouping.group_findings(new, result.checks, result.causes)
    verdict = merge((result.verdict, *(check.verdict for check in new)))
    return replace(result, verdict=verdict, checks=checks, causes=causes)


def build_recorded_run(recording: Recording, state: RunState, limits: Limits) -> RecordedRun:
    """Convert a recording into the `RecordedRun` that checkers take as input."""
    scenario = recording.scenario
    stopped_ns = state.ending_ns
    if stopped_ns is None:
        stopped_ns = int(recording.history.columns.end_ns.max(initial=0))
    history = recording.history
    node_events = recording.reports
    if isinstance(recording.system, NodeEvents) and not node_events.complete:
        # Ignore the log positions (epoch and offset) in replies, because only complete node events show in which
        # epoch an entry was written. A new primary may acknowledge an entry from an older epoch.
        history = without_positions(history)
    contract = stated_mode.contract_to_check(scenario, recording.system.contract())
    contract = contract.under(recording.injections)
    may_have_other_servers = plugin_facts.is_endpoints(scenario.backend) or plugin_facts.is_deployment(
        scenario.system
    )
    only_server = contract.nodes[0] if scenario.nodes == 1 and not may_have_other_servers else None
    # `state.preparation.left_out` has the reason for each planned fault that the backend skipped, by its id.
    impossible_effects = {
        effect: state.preparation.left_out[id_]
        for id_, step in enumerate(scenario.injections)
        if id_ in state.preparation.left_out
        for effect in assembly.fault(step, recording.system).effects or ()
    }
    cut_short = state.workload.cut_short or state.workload.stopped_ns is None or state.termination.blocked
    return RecordedRun(
        contract=contract,
        state=state,
        workload=recording.workload,
        history=history,
        events=node_events.events,
        injections=recording.injections,
        clock_error_ns=node_events.clock_error_ns,
        reports=node_events.complete,
        statuses=() if node_events.complete else recording.statuses,
        flushed_samples=recording.flushed_samples,
        logged_corruption=corruption.find_logged(recording),
        only_server=only_server,
        recovery_s=scenario.recovery_s,
        external_kills_possible=not plugin_facts.is_simulator(scenario.backend),
        shortest_timeout_s=shortest_timeout_s(recording.system),
        impossible=impossible_effects,
        guarantee=scenario.guarantee,
        limits=limits,
        stopped_ns=stopped_ns,
        cut_short=cut_short,
        recovery_expected=scenario.recovery_expected,
    )


def _check_before_size_limit(run: RecordedRun, recording: Recording) -> Mapping[str, CheckResult]:
    """If the node events were truncated at their size limit, check the run up to that point.

    Return the results by checker. Only a violation counts, so any other result becomes "not applicable".
    """
    node_events = recording.reports
    if node_events.cut_ns is None:
        return {}
    history_before_limit = recording.history.until(node_events.cut_ns)
    ending = run.state.ending
    without_primary = replace(ending, recovery=replace(ending.recovery, primary=None))
    run_before_limit = replace(
        run,
        history=history_before_limit,
        events=node_events.before_cut,
        reports=True,
        statuses=(),
        state=replace(run.state, endings=(*run.state.endings[:-1], without_primary)),
    )
    prefix = f"the node events reached their size limit at {node_events.cut_ns / 1e9:.3f} s; until then"
    return {
        check.checker: replace(check, summary=f"{prefix}, {check.summary}")
        if check.verdict is Verdict.FAILED
        else not_applicable(check.checker, f"{prefix}, they show no violation")
        for check in checking.run_event_checkers(run_before_limit)
    }


def _run_checks(run: RecordedRun, recording: Recording, *, killed: bool) -> RunResult:
    """Run the checks that the module's docstring lists. `killed` means that the run saved no verdict."""
    scenario = recording.scenario
    state = run.state
    steps = scenario.steps  # a list of timed faults has no preconditions and no optional faults
    precondition_results = tuple(
        dict.fromkeys(step_outcomes.preconditions_of(steps, recording.step_outcomes))
    )
    round_results = rounds.results_of(scenario, recording.step_outcomes, run.injections)
    if rounds_in(steps):
        precondition_results += (rounds.precondition_of(round_results),)
    precondition_results += preconditions.of_setup(state)
    for feature in recording.features:
        precondition_results += tuple(feature.preconditions())
    measured = statistics.measure(run.history, run.workload, run.injections, state)
    optional = step_outcomes.optional_injections(steps, recording.step_outcomes)
    surplus = step_outcomes.surplus_injections(steps, recording.step_outcomes)
    planned = tuple(step for id_, step in enumerate(scenario.injections) if id_ not in surplus)
    final_steps = (FINAL_CUT,) if state.ending.cut_ns else ()
    precondition_check = preconditions.check_preconditions(
        recording.state,
        run.injections,
        acknowledged=measured.by_clients,
        preconditions=precondition_results,
        planned=len(planned) - len(state.preparation.left_out.keys() - surplus) + len(final_steps),
        optional=optional,
        generated=scenario.generated,
        recovery_expected=run.recovery_expected,
        killed=killed,
    )
    checks = [precondition_check]
    if state.incidents.failed_observers:
        checks.append(observers.report_failures(state.incidents.failed_observers))
    if recording.node_readings is not None:  # its evidence is earlier than that of the final reads
        check_readings = partial(plugins.import_builtin("check-node-reads"), recording.node_readings)
        checks.append(_run_check(NODE_READS, check_readings, run))
    checks += _run_checkers(run, recording)
    if state.incidents.unexpected_exits or state.recovery.absences:
        check_servers = partial(servers.check_servers, acknowledged=measured.acknowledged)
        checks.append(_run_check(server_failures.CHECK, check_servers, run))
    for feature in recording.features:
        checks += feature.checks(run)
    if scenario.stated_mode:
        checks.append(stated_mode.check(scenario, recording.system.contract()))
    if expect := stated_mode.expectations(scenario, recording.system.contract()):
        check_expected = partial(check_expectations, expect, results=tuple(checks))
        checks.append(_run_check("expectations", check_expected, run))
    # If the system cannot meet a precondition, a run that would pass is not applicable, and gets no final cut.
    why = next((precondition.text for precondition in precondition_results if not precondition.applies), "")
    final_cut_missing = scenario.final_power_cut and not (
        final_steps or state.preparation.final_cut_omitted or why
    )
    if final_cut_missing and all(check.verdict is Verdict.PASSED for check in checks):
        checks[0] = inconclusive_result(  # replaces `precondition_check`
            preconditions.NAME, "the final power cut did not take place", uncertainty=Uncertainty.UNTESTED
        )
    if state.incidents.omitted_settings and not why:
        checks.append(omitted_settings.check(scenario, state.incidents.omitted_settings))
    result = _conclude(scenario, measured, checks, run)
    if why and result.verdict is Verdict.PASSED:
        result = replace(result, verdict=Verdict.INCONCLUSIVE, skipped=why, applies=False)
    faults = fault_outcomes.tally(planned + final_steps, run.injections, optional)
    versions = {evidence.version for injection in run.injections for evidence in injection.healed}
    upgraded_to = tuple(sorted(versions - {""}))
    result = replace(result, faults=faults, upgraded_to=upgraded_to, preconditions=precondition_results)
    return _with_primary_changes(rounds.with_rounds(result, round_results, run.history), run)


def _run_checkers(run: RecordedRun, recording: Recording) -> Iterator[CheckResult]:
    """Yield the result of each checker that the scenario, the system or an installed plugin selects."""
    checks_before_limit = _check_before_size_limit(run, recording)
    installed = recording.state.preparation.installed if recording.state else checking.third_party()
    # No installed checker is a file. Another user could have put such a name in the directory during the run.
    installed = tuple(name for name in installed if not plugins.is_file(name))
    system = recording.system
    defaults = system.choose_checkers(run.guarantee) if isinstance(system, UnknownReplication) else None
    for check in checking.run_checkers(run, recording.scenario.checkers, installed, defaults):
        # The result from before the size limit is used if it is a violation, or if the checker no longer applies.
        earlier = checks_before_limit.get(check.checker, check)
        yield earlier if earlier.verdict is Verdict.FAILED or not check.applies else check


def _run_check(name: str, check: Callable[[RecordedRun], CheckResult], run: RecordedRun) -> CheckResult:
    """Run a check that is not a checker. Allow for faults with undeclared effects, and catch its errors."""
    return run_catching_errors(name, partial(checker.apply_undeclared_faults, check, run))


def _with_primary_changes(result: RunResult, run: RecordedRun) -> RunResult:
    """Add the numbers of failovers and of switchovers."""
    failovers: FailoverCount = plugins.import_builtin("count-failovers")(run)
    switchovers = sum(
        fault.injection_proven for fault in run.injections if fault.has_effect(Effect.SWITCHED_OVER)
    )
    return replace(
        result,
        failovers=failovers.count,
        failover_rule=failovers.rule,
        switchovers=switchovers,
    )


def _conclude(
    scenario: Scenario, measured: statistics.Statistics, checks: Sequence[CheckResult], run: RecordedRun
) -> RunResult:
    """Combine the checks and the statistics into a result, and omit the causes that only repeat another one."""
    state = run.state
    verdict = Verdict.PASSED if state.termination.error is None else Verdict.ERROR
    truncation_warning = (
        ("the last line of the history was cut off and is left out",) if run.history.truncated else ()
    )
    stopped_ns = state.workload.stopped_ns or run.stopped_ns
    started_ns = state.workload.started_ns
    timing = Timing(
        clients_s=0.0 if started_ns is None else max(0, stopped_ns - started_ns) / 1e9,
        latency=measured.latency,
        stretches=measured.stretches,
        outages=measured.outages,
    )
    measurement = next(
        (check.statistics.get("measurement") for check in checks if check.checker == "waits"), None
    )
    result = replace(
        with_checks(unchecked_result(scenario, state, verdict), checks),
        acknowledged=measured.acknowledged,
        deletes=measured.deletes,
        failed_operations=measured.failed_operations,
        unknown=measured.unknown,
        rto=measured.rto,
        timing=timing,
        measurement=msgspec.convert(measurement, Measurement | None),
        injections=tuple(sorted(run.injections, key=lambda injection: injection.id)),
        warnings=(*state.incidents.warnings, *truncation_warning),
    )
    causes = result.causes
    ended_early = state.termination.error or state.recovery.recovered is None
    if state.recovery.absences:  # the other checks only repeat that they lack a server
        causes = tuple(cause for cause in causes if not _is_redundant(cause))
    elif ended_early and state.recovery.primary is None:
        causes = tuple(_without_redundant_causes(result))
    if state.termination.interrupted and not state.ending.unsettled:
        causes = tuple(map(_attribute_to_interrupt, causes))
    result = replace(result, causes=_with_problem_first(causes))
    losses = next((check.losses for check in checks if check.losses), None)
    return result if losses is None else _with_losses(result, losses)


def _with_problem_first(causes: tuple[RootCause, ...]) -> tuple[RootCause, ...]:
    """Move what went wrong in an inconclusive run before what the run therefore did not test."""
    if not causes or causes[0].verdict is not Verdict.INCONCLUSIVE:
        return causes
    for cause in causes:
        went_wrong = cause.uncertainty in (Uncertainty.UNEXPLAINED, Uncertainty.TIMEOUT)
        if cause.verdict is Verdict.INCONCLUSIVE and went_wrong:
            return (cause, *(other for other in causes if other is not cause))
    return causes


def _without_redundant_causes(result: RunResult) -> Iterator[RootCause]:
    """Yield the result's causes, except for inconclusive ones that only repeat that the run ended early."""
    is_end_explained = result.error is not None
    for cause in result.causes:
        if not (is_end_explained and _is_redundant(cause)):
            yield cause
        # A finding that nothing was tested does not explain an early end, unless that finding is the interrupt.
        explains_end = result.interrupted or cause.uncertainty is not Uncertainty.UNTESTED
        is_end_explained = is_end_explained or (cause.checker == preconditions.NAME and explains_end)


def _is_redundant(cause: RootCause) -> bool:
    """Return whether a cause may be omitted beside the reason why the run has no final state."""
    undiagnosed = cause.verdict is Verdict.INCONCLUSIVE and not cause.clause
    return undiagnosed and cause.uncertainty is not Uncertainty.UNEXPLAINED


def _attribute_to_interrupt(cause: RootCause) -> RootCause:
    """Mark a timeout as untested, because an interrupt has shortened the wait."""
    if cause.uncertainty in (Uncertainty.TIMEOUT, Uncertainty.NO_FINAL_STATE):
        return replace(cause, uncertainty=Uncertainty.UNTESTED)
    return cause


def _with_losses(result: RunResult, losses: Losses) -> RunResult:
    return replace(
        result,
        looked_for=losses.looked_for,
        lost=losses.lost,
        permitted=losses.permitted,
        assumed=losses.assumed,
        forbidden=losses.forbidden,
        rpo=losses.rpo,
        restores=losses.restores,
    )


def check_expectations(expect: Mapping[str, Any], run: RecordedRun, results: Results) -> CheckResult:
    """Check a run against a scenario's expectations. `results` contains the results of the other checkers."""
    answers = {
        name: expectation.answer(value, run, results)
        for name, (expectation, value) in assembly.expectations(expect).items()
    }
    as_expected = sum(answer.verdict is Verdict.PASSED for answer in answers.values())
    statistics = {name: value for answer in answers.values() for name, value in answer.statistics.items()}
    summary = f"{as_expected} of {plural(len(answers), 'expectation')} met"
    return result_of(
        "expectations", summary, starmap(_finding_for_answer, answers.items()), statistics=statistics
    )


def _finding_for_answer(name: str, answer: Answer) -> Finding:
    finding = Finding(verdict=answer.verdict, title=f"{name}: {answer.seen}", lines=answer.lines)
    if answer.verdict is Verdict.PASSED:
        return finding
    outcome = "contradicts" if answer.verdict is Verdict.FAILED else "does not confirm"
    sentence = f"The run {outcome} what the scenario expects under '{name}'."
    default_diagnosis = Diagnosis(
        clause=name, title=answer.seen, sentence=sentence, lines=explanation_lines(answer.lines)
    )
    if answer.verdict is Verdict.INCONCLUSIVE:
        finding = replace(finding, uncertainty=Uncertainty.UNTESTED)
    return replace(finding, diagnosis=answer.diagnosis or default_diagnosis)
