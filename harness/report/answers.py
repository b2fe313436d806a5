"""Answers three of the four questions by which the reports of `acked verify` and `acked nightly` are arranged.

1. Did each mode keep its guarantee? See `verdict` and `verdict_notes`.
2. What does each mode cost, and how much can it lose? The module `trade_off_text` answers this one.
3. What was tested? See `tested`.
4. Would Acked have noticed a bug? See `noticed` and `known_bad`.

These texts are for a reader who does not know Acked, so they use none of its own terms without an explanation.
The result of any other command has an empty field `tested`, and its report gives only the headline.
"""

from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from harness.record.batch_result import (
    PROTOCOL,
    BatchResult,
    ConfigAnswer,
    KnownBadResult,
    TestCaseResult,
    TestCaseState,
    Tested,
    describe_passes,
)
from harness.report import background_text, not_tested_text, overview
from harness.report.document import Entry, Level, Row, Table, table
from harness.scenario.plugin_facts import is_simulator
from harness.scenario.scenario import AS_DEPLOYED
from harness.text import MOST_NAMED, first_few, listed, plural, share_of, upper_first
from harness.verdict import Verdict

KEPT = "Did each mode keep its guarantee?"
INTRODUCTION = (
    "Acked caused faults while clients wrote, and then looked for each write that the database had acknowledged. "
    "A test case is one scenario of faults in one replication mode."
)
TESTED = "What was tested?"
COMPLETE_MATRIX = (
    "The complete matrix runs every scenario in every mode, and ends most runs with a power cut of all nodes. "
    "A protocol simulation tests the replication logic alone."
)
NOTICED = "Would Acked have noticed a bug?"

_WITHOUT_VERDICT = {
    TestCaseState.ERROR: "ended in an error",
    TestCaseState.INCONCLUSIVE: "{was} inconclusive",
    TestCaseState.NOT_RUN: "{was} not run",
}


def verdict(result: BatchResult) -> str:
    """Return one sentence on the guarantees and, if any write was checked, one on the lost writes."""
    if not result.coverage.tested:
        return f"{result.headline}."
    result = _with_modes_in_parentheses(result)
    if result.verdict is Verdict.PASSED:
        sentence = _describe_pass(result)
    elif result.verdict is Verdict.FAILED:
        sentence = _describe_failure(result)
    else:
        sentence = _describe_missing_verdict(result)
    if result.configuration:
        sentence = f"with your configuration, {sentence}"
    if shares := _describe_shares(result):
        sentence += f"; {shares}"
    return f"{upper_first(sentence)}. {overview.after_restores(_describe_losses(result), result)}".strip()


def _with_modes_in_parentheses(result: BatchResult) -> BatchResult:
    """In a sentence, "ours-async (async)" is easier to read than the name of that system's column."""

    def name_of(name: str) -> str:
        for setup in result.provenance.setups:
            column = f"{setup.system} {setup.mode}"
            if name == column or name.startswith(f"{column} "):
                return f"{setup.system} ({setup.mode}){name.removeprefix(column)}"
        return name

    modes = tuple(replace(mode, mode=name_of(mode.mode)) for mode in result.comparison.modes)
    not_tested = result.coverage.not_tested
    shares = tuple(replace(share, mode=name_of(share.mode)) for share in not_tested.scenarios)
    coverage = replace(result.coverage, not_tested=replace(not_tested, scenarios=shares))
    return replace(result, comparison=replace(result.comparison, modes=modes), coverage=coverage)


def _describe_shares(result: BatchResult) -> str:
    """Return a clause if the verdict stands for only a part of the matrix, and nothing else in it says so."""
    shares = result.coverage.not_tested.scenarios
    is_uniform = len({share.ran for share in shares}) == 1
    if result.quick_run or not any(share.selected for share in shares):
        return ""
    if result.verdict is not Verdict.PASSED and (is_uniform or result.gaps):
        return ""
    return not_tested_text.describe_shares(shares)


def verdict_notes(result: BatchResult) -> Iterator[str]:
    """Yield the sentences that belong next to the verdict, other than the warnings about a configuration."""
    runs = overview.examples(result.test_cases)
    if names := [run.name for run in runs if run.lost and run.impact.only_maintenance]:
        yield f"Writes were lost although no machine failed, in {first_few(names)}."
    losing = [case for case in result.test_cases if case.totals.lost]
    if any(case.only_unexpected for case in losing) and result.totals.lost == result.totals.permitted:
        mode_says = "is consistent with" if result.totals.assumed else "permits"
        yield f"The guarantee of the mode {mode_says} these losses, but the test expects that no write is lost."
    if result.configuration and result.configuration.left_out:
        yield f"The test servers did not use your values of {', '.join(result.configuration.left_out)}."
    yield from overview.limits_of_totals(result)
    if not result.quick_run:  # a quick run already says that it tests only a small part
        yield from background_text.limits(result.coverage.background_work)


def only_simulated(result: BatchResult) -> bool:
    """Return whether all runs used simulated machines. Beside a matrix, the protocol simulator does not count."""
    has_matrix = any(case.row for case in result.test_cases)
    runs = [run for run in overview.examples(_without_planted_bugs(result)) if run.was_made]
    names = [run.backend for run in runs if not (has_matrix and PROTOCOL in run.name)]
    return bool(names) and all(map(is_simulator, names))


def _without_planted_bugs(result: BatchResult) -> list[TestCaseResult]:
    """Return the test cases of the modes. Those of a nightly run also include its searches for planted bugs."""
    planted = {configuration.name for configuration in result.coverage.known_bad if configuration.has_defect}
    return [case for case in result.test_cases if case.name not in planted]


def _describe_pass(result: BatchResult) -> str:
    states = Counter(case.state for case in result.test_cases)
    passed = [mode for mode in result.comparison.modes if mode.state.verdict is Verdict.PASSED]
    modes = [mode.mode for mode in passed if not mode.only_measured]
    if not passed:  # as in a nightly run that only searches for planted bugs
        sentence = describe_passes(result.test_cases)
    elif not modes:
        sentence = "no fault scenario was run, and the measurements showed no violation"
    else:
        are_all = len(modes) == len(result.comparison.modes) > MOST_NAMED
        subject = _name_all_modes(result) if are_all else _name_modes(modes)
        scope = "a quick run" if result.quick_run else plural(_count_ran(result), "test case")
        sentence = f"{subject} kept {_their_guarantees(modes)} in {scope}"
    if only_simulated(result):
        sentence += " on simulated machines"
    if modes and (measured := [mode.mode for mode in passed if mode.only_measured]):
        sentence += f" (no fault scenario was run in {_list_names(measured)})"
    if known := states[TestCaseState.KNOWN]:
        sentence += f", apart from findings that you have accepted in {plural(known, 'test case')}"
    if not_run := states[TestCaseState.NOT_RUN]:
        sentence += f", but {plural(not_run, 'test case')} could not run here"
    if caveats := result.notes.caveats:
        sentence += f", subject to {plural(len(caveats), 'warning')} about the configuration"
    return sentence


def _describe_failure(result: BatchResult) -> str:
    failing = [case for case in _without_planted_bugs(result) if case.state is TestCaseState.FAILING]
    modes = [mode.mode for mode in result.comparison.modes if mode.state is TestCaseState.FAILING]
    if not (failing and modes):
        return "a run showed a violation"
    only_unexpected = [case for case in failing if case.only_unexpected]
    if not only_unexpected or (len(modes) == 1 and len(only_unexpected) < len(failing)):
        what = f"broke {_their_guarantees(modes)}"
    elif len(only_unexpected) < len(failing):
        what = "broke a guarantee or failed an expectation"
    elif all(case.totals.lost for case in failing):
        what = "lost writes that you expected to survive"
    else:
        what = "failed an expectation"
    sentence = f"{_name_modes(modes)} {what} in {share_of(len(failing), _count_ran(result), 'test case')}"
    # A mode without a violation has not kept its guarantee if its test cases were cut short.
    is_complete = not result.gaps and not _without_verdict(result)[TestCaseState.NOT_RUN]
    with_faults = (mode for mode in result.comparison.modes if not mode.only_measured)
    passing_modes = [
        mode.mode for mode in with_faults if mode.state in (TestCaseState.PASSING, TestCaseState.FLAKY)
    ]
    if passing_modes and is_complete:
        sentence += f", but {_list_names(passing_modes)} kept {_their_guarantees(passing_modes)}"
    return sentence


def _describe_missing_verdict(result: BatchResult) -> str:
    counts = _without_verdict(result)
    reasons = [
        f"{plural(counts[state], 'test case')} {phrase.format(was='was' if counts[state] == 1 else 'were')}"
        for state, phrase in _WITHOUT_VERDICT.items()
        if counts[state]
    ]
    reason = listed(reasons) if reasons else next(iter(result.gaps), "no test case passed without a problem")
    modes = [mode.mode for mode in result.comparison.modes if mode.state.verdict is not Verdict.PASSED]
    has_other_reason = result.gaps or counts[TestCaseState.NOT_RUN]
    subject = f"the guarantee of {_list_names(modes)}" if modes and not has_other_reason else "the guarantees"
    violation = "new violation" if result.findings else "violation"
    return f"Acked found no {violation}, but cannot confirm {subject}, because {reason.rstrip('.')}"


def _without_verdict(result: BatchResult) -> Counter[TestCaseState]:
    """Count the test cases that prevent a pass without having failed."""
    states = (case.state for case in result.test_cases if not result.excludes(case))
    return Counter(state for state in states if state in _WITHOUT_VERDICT)


def _describe_losses(result: BatchResult) -> str:
    totals = result.totals
    writes = plural(totals.looked_for, "acknowledged write")
    modes = [mode.mode for mode in result.comparison.modes if mode.lost]
    if qualified := overview.describe_violation_without_loss(result):
        return qualified
    if not totals.lost:
        return f"Of {writes}, none was lost." if totals.looked_for else ""
    if len(result.comparison.modes) > 1 and modes:
        sentence = f"Of {writes}, {_list_names(modes)} lost {totals.lost:,}"
    else:
        sentence = f"Of {writes}, {totals.lost:,} {'was' if totals.lost == 1 else 'were'} lost"
    if totals.lost == totals.permitted and not any(case.only_unexpected for case in result.test_cases):
        if any(mode.lost and mode.state is TestCaseState.FAILING for mode in result.comparison.modes):
            return f"{sentence}, but these losses are not the violation."
        if totals.assumed:
            guarantees = "their guarantees" if len(modes) > 1 else "its guarantee"
            return f"{sentence}, which is consistent with {guarantees}."
        return f"{sentence}, as {'their guarantees permit' if len(modes) > 1 else 'its guarantee permits'}."
    return f"{sentence}{overview.loss_statuses(result)}."


def _count_ran(result: BatchResult) -> int:
    return sum(case.state.ran for case in _without_planted_bugs(result))


def _name_all_modes(result: BatchResult) -> str:
    """Omit the number if `result.comparison.modes` lists a mode once for each of several systems or backends."""
    count = len({run.mode for run in overview.examples(_without_planted_bugs(result))})
    return f"all {count} modes" if count == len(result.comparison.modes) else "all tested modes"


def _name_modes(modes: Sequence[str]) -> str:
    if list(modes) == [AS_DEPLOYED]:
        return "the deployment"
    noun = "system" if all("(" in mode for mode in modes) else "mode"
    return f"the {noun if len(modes) == 1 else f'{noun}s'} {_list_names(modes)}"


def _list_names(names: Sequence[str]) -> str:
    return first_few(names) if len(names) > MOST_NAMED else listed(names)


def _their_guarantees(modes: Sequence[str]) -> str:
    return "their guarantees" if len(modes) > 1 else "its guarantee"


def tested(result: BatchResult) -> Table:
    """Return the table of what was tested."""
    rows: list[Row] = [
        {"What": upper_first(f"{row.subject}s"), "Count": _count(row), "Meaning": row.meaning}
        for row in result.coverage.tested
    ]
    return replace(table(TESTED, rows), level=Level.DETAIL, name="counts", style="tested")


def tested_in_short(result: BatchResult) -> list[str]:
    """Return the counts of `tested` as lines, without their meanings and without the zeros."""
    groups = {
        "Covered": [_count_with_subject(row) for row in result.coverage.tested if row.count],
        "Not counted": [f"{row.subject}s" for row in result.coverage.tested if row.count is None],
    }
    return [f"{label}: {', '.join(phrases)}" for label, phrases in groups.items() if phrases]


def describe_setup(config: ConfigAnswer, *, compares_modes: bool) -> str:
    """Describe the guarantee of a server configuration, and who performs its failovers."""
    if not config.failover_by:
        return "An acknowledged write must be on the server's disk."
    failovers = f"Failovers are performed by {config.failover_by}."
    if compares_modes:  # the verdict lists the guarantee of each
        return failovers
    return f"The mode is {config.mode}, so an acknowledged write must be {config.guarantee}. {failovers}"


def _count(row: Tested) -> str | Entry:
    if row.count is None:
        return Entry("not counted", style="untested")
    text = f"{row.count:,} of {row.total:,}" if row.total else f"{row.count:,}"
    return text if row.count else Entry(f"{text} (not tested)", style="untested")


def _count_with_subject(row: Tested) -> str:
    assert row.count
    return share_of(row.count, row.total, row.subject) if row.total else plural(row.count, row.subject)


def noticed(result: BatchResult) -> str:
    """Return whether the batch shows that Acked is able to notice a bug, in at most two sentences."""
    outcomes = [
        configuration.caught
        for configuration in result.coverage.known_bad
        if configuration.caught is not None
    ]
    method = "To check itself, Acked ran configurations that are known to lose writes"
    if outcomes and all(outcomes) and len(outcomes) < len(result.coverage.known_bad):
        unchecked = len(result.coverage.known_bad) - len(outcomes)
        total = len(result.coverage.known_bad)
        return (
            f"These runs show that only in part. Of {total} configurations that are known to lose "
            f"writes, Acked caught {len(outcomes)} and could not check {unchecked}."
        )
    if outcomes and all(outcomes):
        return f"Yes, if it resembled these cases. {method}, and caught each one."
    if outcomes:
        return f"Not always. {method}, and missed {outcomes.count(False)} of {len(outcomes)}."
    missing = "did not check itself, for example with a planted bug"
    if result.findings:
        return f"Yes, if it resembled the failure above. Acked {missing}."
    if losing := sum(bool(case.totals.lost) for case in result.test_cases):
        noticed_losses = f"Acked noticed lost writes in {plural(losing, 'test case')}"
        return f"These runs show that only in part. {noticed_losses}, but {missing}."
    return f"These runs do not show that. Acked {missing}."


def known_bad(result: BatchResult) -> list[KnownBadResult]:
    """Return the known-bad configurations, beginning with those that Acked has missed."""
    return sorted(result.coverage.known_bad, key=lambda configuration: configuration.caught is not False)


def describe_known_bad(configuration: KnownBadResult) -> str:
    """Return a line such as "Caught: a store that acknowledges before it flushes. It lost 9 writes"."""
    text = f"{upper_first(configuration.outcome)}: {configuration.what}"
    if configuration.lost:
        return f"{text}. It lost {plural(configuration.lost, 'write')}."
    return f"{text} ({configuration.why})." if configuration.why else f"{text}."
