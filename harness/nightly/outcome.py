"""Computes the result of a nightly run: its verdict, its findings, and what changed since the last nightly run.

A *finding* is a violation, identified by a *key* that names its root cause. A *known* finding is one that the user
has chosen to accept. A *gap* is a reason why the whole nightly run is inconclusive.

`before` is the history of the earlier nightly runs, and `after` is that history with this run added. A finding is
*open* until enough runs of its seed no longer show it. `NightlyHistory.open` has the open findings by test
case and key. A *problem* is something that went wrong without being a violation. It also has a key and stays open
in the same way. A *tolerated crash* is one that an injected fault permits.

The test cases of a plan entry with `rotate` form a *rotation*, and are spread over several nightly runs. Those
that are deferred are WAITING, which does not affect the verdict.

`conclude` is the entry point. It concludes each test case, collects the gaps and the findings, and has
`conclusion.conclude_batch` decide the verdict. It then compares `before` with `after` to list the changes, with
one function for each kind of change, and adds the sections of the report.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import asdict, replace

from harness.batch.conclude import absent_findings, conclusion, missing_failovers
from harness.batch.conclude.known_findings import KnownFinding
from harness.batch.record.records import (
    Batch,
    BatchRecord,
    JournalEntry,
    NightlyTestCase,
    by_test_case,
    is_conclusive,
    known_finding_for,
    occurrence_of,
    violations,
)
from harness.nightly import still_open
from harness.nightly.history import NightlyHistory, history_of, lost_in
from harness.nightly.still_open import StillOpen
from harness.record.batch_result import (
    BatchFinding,
    BatchResult,
    Omission,
    Section,
    TestCaseResult,
    TestCaseState,
)
from harness.record.result import RootCause
from harness.report import confidence, overview
from harness.scenario.builtin.fault_scenarios import BUILT_IN
from harness.text import listed, plural
from harness.verdict import Verdict

_CHANGE_PHRASES = {
    "new finding": ("new violation", "appeared"),
    "new problem": ("other new problem", "appeared"),
    "new crash": ("new kind", "of server crash appeared"),
    "first loss": ("test case", "newly lost writes"),
    "finding gone": ("earlier problem", "did not recur"),
    "measurement": ("measured wait", "for a copy changed"),
    "worse": ("test case", "had a worse result"),
    "better": ("test case", "had a better result"),
    "version": ("program", "changed in version"),
    "test case added": ("test case", "joined the plan"),
    "test case removed": ("test case", "left the plan"),
}
"""For each kind of `NightlyChange`, the noun that counts it and the rest of its phrase."""


class TestCaseOutcome(TestCaseResult, frozen=True, kw_only=True):
    """The result of a test case in one nightly run. Its `group` is the name of the system."""

    rotation: int | None = None
    last_run: datetime | None = None
    """When the test case last ran, whether in this nightly run or an earlier one."""
    missed_seeds: tuple[int, ...] = ()
    """The seeds that should run every night but did not. Empty for a test case with a deliberately planted bug."""
    build: str
    """The name, version and commit of the system that was tested."""

    @property
    def last_ran(self) -> str:
        """When the test case last ran, in words."""
        return f"last ran on {self.last_run:%Y-%m-%d}" if self.last_run else "never ran"


class NightlyFinding(BatchFinding, frozen=True, kw_only=True):
    """A finding of one nightly run. `since` names the nightly run that first showed it."""

    since: str
    known: KnownFinding | None


class KnownOutcome(KnownFinding, frozen=True, kw_only=True):
    """An entry of the file of known findings, and whether the finding occurred in the nightly run."""

    state: Literal["still occurs", "may still occur", "no longer occurs", "was not tested"]


class NightlyChange(Struct, frozen=True):
    """A change since earlier nightly runs. `subject` is a finding's key, a test case, a system, or "acked"."""

    kind: Literal[
        "new finding",
        "new problem",
        "new crash",
        "first loss",
        "finding gone",
        "measurement",
        "worse",
        "better",
        "version",
        "test case added",
        "test case removed",
    ]
    subject: str
    sentence: str


class NightlyResult(BatchResult, frozen=True, kw_only=True):
    """The result of a nightly run. `writes`, `lost` and `failovers` are totals over its test cases."""

    test_cases: tuple[TestCaseOutcome, ...]
    findings: tuple[NightlyFinding, ...]
    nightly_run: str
    plan: str
    harness: str
    started: datetime
    writes: int
    lost: int
    failovers: int
    previous: str | None
    changes: tuple[NightlyChange, ...]
    known: tuple[KnownOutcome, ...]
    still_open: tuple[StillOpen, ...] = ()
    """The findings of earlier nightly runs that this one neither showed nor closed, unless they are accepted."""


def conclude(nightly_run: Batch, before: NightlyHistory) -> NightlyResult:
    """Return the result of a nightly run. `before` is the combined history of the earlier nightly runs."""
    tonight = history_of(nightly_run)
    after = before.then(tonight)
    nightly_run = conclusion.relate_runs(nightly_run)
    record = nightly_run.record
    runs = by_test_case(nightly_run.runs)
    test_cases = [_conclude_test_case(case, runs[case.name], record, after) for case in record.test_cases]
    test_cases = list(_with_waiting(test_cases, before))
    advice = " (a shard in a new directory needs --history)" if record.shards else ""
    gaps = (
        *(gap + advice for gap in _gaps_for_unrepeated_seeds(test_cases, after)),
        *_gaps_for_untested_systems(nightly_run, test_cases),
        *(
            f"the last nightly run is damaged, so a failing seed may be missing from this run: {problem}"
            for problem in before.damaged
        ),
    )
    grouped = list(_findings(nightly_run, after))
    grouped.sort(key=lambda group: (group.finding.known is not None, -group.finding.runs))
    findings = [group.finding for group in grouped]
    confidences = {
        name: confidence.from_runs(run.summary for run in entries if run.shows_risk)
        for name, entries in runs.items()
        if entries and not entries[0].expects_violation
    }
    ranked = sorted(test_cases, key=lambda test_case: test_case.state.rank())
    # This call decides the verdict.
    batch_result = conclusion.conclude_batch(nightly_run, ranked, gaps=gaps, damaged=bool(before.damaged))
    batch_result = conclusion.with_answers(batch_result, nightly_run, test_cases)
    changes = (
        *_first_losses(nightly_run, before, after),
        *_new_problems(batch_result, before),
        *_changed_findings(grouped, before, after),
        *_changed_measurements(before, after),
        *_changed_versions(test_cases, before, after),
        *_changed_states(test_cases, before, after),
    )
    batch_result = replace(batch_result, findings=tuple(findings), confidence=confidences)
    if record.namesake:
        warning = (
            "An earlier nightly run had the same name, and therefore the same new seeds. "
            f"It is now called {record.namesake}. Give each nightly run a name of its own."
        )
        batch_result = replace(batch_result, warnings=(warning, *batch_result.warnings))
    previous = before.nightly_runs[-1] if before.nightly_runs else None
    known = tuple(_known_outcome(entry, nightly_run, after) for entry in record.known)
    result = NightlyResult(
        **asdict(batch_result),
        nightly_run=nightly_run.name,
        plan=record.plan,
        harness=record.harness,
        started=record.started,
        writes=batch_result.totals.looked_for,
        lost=batch_result.totals.lost,
        failovers=batch_result.totals.failovers,
        previous=previous,
        changes=changes if before.nightly_runs else (),
        known=known,
        still_open=still_open.find(after, tonight),
    )
    return _with_headline(_with_matrix(_with_report_text(result, nightly_run), record))


def _with_headline(result: NightlyResult) -> NightlyResult:
    phrases = [overview.describe_passes(result.test_cases), *overview.describe_problems(result.test_cases)]
    if count := len(result.still_open):
        verb = "is" if count == 1 else "are"
        phrases.append(f"{plural(count, 'earlier finding')} {verb} still open")
    return conclusion.with_headline(result, phrases)


def _with_report_text(result: NightlyResult, nightly_run: Batch) -> NightlyResult:
    """Add the totals to the result's description, and add the sections of a nightly report."""
    tally = f"{result.lost:,} of {result.writes:,} writes lost"
    if result.has_primary:
        tally += f" over {plural(result.failovers, 'failover')}"
    about = f"Nightly run {nightly_run.name}: {result.about}; {tally}"
    no_failover = missing_failovers.section(_modes_without_failover(nightly_run))
    sections = (*_sections(result), no_failover, *result.sections)
    return replace(result, about=about, since_last_run=_since_last_run(result), sections=sections)


def _with_matrix(result: NightlyResult, record: BatchRecord) -> NightlyResult:
    """Arrange the built-in fault scenarios as in `acked verify`, if they ran on one system and one backend."""
    planned = {case.name: case for case in record.test_cases if case.in_matrix}
    if len({(case.system, case.backend) for case in planned.values()}) != 1:
        return result
    by_name = {case.name: case for case in result.test_cases}
    matrix = [replace(by_name[name], row=case.scenario, column=case.mode) for name, case in planned.items()]
    return replace(
        result,
        test_cases=(*matrix, *(case for case in result.test_cases if case.name not in planned)),
        probes=tuple(conclusion.probes(overview.examples(matrix))),
        answer=conclusion.describe_scenarios({case.row: BUILT_IN[case.row] for case in matrix}),
    )


def _conclude_test_case(
    test_case: NightlyTestCase, runs: Sequence[JournalEntry], record: BatchRecord, after: NightlyHistory
) -> TestCaseOutcome:
    name = test_case.name
    seeds = {run.summary.seed for run in runs}
    fixed_seeds = () if any(run.expects_violation for run in runs) else record.fixed_seeds.get(name, ())
    tested_at = after.tested_at.get(name)
    has_result = any(is_conclusive(run) or violations(run) for run in runs)
    result = conclusion.conclude_test_case(name, runs, record.known, group=test_case.system)
    return TestCaseOutcome(
        **asdict(result),
        rotation=test_case.rotation,
        last_run=datetime.fromtimestamp(tested_at, UTC) if tested_at else None,
        missed_seeds=tuple(seed for seed in fixed_seeds if seed not in seeds),
        build=after.builds[name] if has_result else "",
    )


def _with_waiting(test_cases: Sequence[TestCaseOutcome], before: NightlyHistory) -> Iterator[TestCaseOutcome]:
    """Mark a test case as WAITING if its plan entry sets `rotate` and other test cases ran instead."""
    active_rotations = {case.rotation for case in test_cases if case.state.ran} - {None}
    for test_case in test_cases:
        if not test_case.runs and test_case.rotation in active_rotations and before.may_wait(test_case.name):
            headline = f"the test case {test_case.last_ran}"
            yield replace(test_case, state=TestCaseState.WAITING, omission=None, headline=headline)
        else:
            yield test_case


def _gaps_for_unrepeated_seeds(test_cases: Sequence[TestCaseOutcome], after: NightlyHistory) -> Iterator[str]:
    """Yield a gap for each test case that permits a pass, but did not rerun a seed that failed earlier."""
    passing = {case.name for case in test_cases if case.state.verdict is Verdict.PASSED}
    passing |= {case.name for case in test_cases if case.omission in (Omission.SKIPPED, Omission.UNSUPPORTED)}
    for (test_case, key), finding in after.unresolved().items():
        if test_case in passing and not after.repeats_of(test_case, finding):
            yield f"seed {finding.seed} of {test_case} failed earlier with {key}, and was not rerun"


def _gaps_for_untested_systems(nightly_run: Batch, test_cases: Sequence[TestCaseOutcome]) -> Iterator[str]:
    scenarios = {case.name: case.scenario for case in nightly_run.record.test_cases}
    for system in dict.fromkeys(case.group for case in test_cases):
        of_system = [case for case in test_cases if case.group == system]
        for gap in conclusion.gaps_if_nothing_tested(scenarios, of_system):
            yield f"{system}: {gap}"


def _modes_without_failover(nightly_run: Batch) -> Iterator[tuple[str, str]]:
    """Yield each mode that had no failover, with the reason. If there are several clusters, name them."""
    clusters = defaultdict(list)
    for case in nightly_run.record.test_cases:
        clusters[f"{case.system} on {case.backend} machines"].append(case)
    replicated = (run for run in nightly_run.runs if run.summary.has_replicas)
    runs = by_test_case(run for run in replicated if not run.expects_violation)
    for cluster, cases in clusters.items():
        built_in = {case.name: BUILT_IN[case.scenario] for case in cases if case.in_matrix}
        expected = (
            case.name not in built_in or missing_failovers.is_expected(built_in[case.name]) for case in cases
        )
        if not any(expected):
            continue
        cluster_runs = [run for case in cases for run in runs[case.name]]
        summaries = [replace(run.summary, name=run.test_case) for run in cluster_runs]
        failover_cases = {name for name, scenario in built_in.items() if scenario.failover}
        # Fuzzing chooses its modes at random, and does not aim at a failover in each.
        modes = {run.summary.mode for run in cluster_runs if not run.generated}
        for mode, why in missing_failovers.find(summaries, failover_cases, {}).items():
            if mode in modes:
                yield f"{mode} of {cluster}" if len(clusters) > 1 else mode, why


class _Group(NamedTuple):
    """A finding and its violations. Those after the final power cut can have different keys."""

    finding: NightlyFinding
    occurrences: Sequence[tuple[JournalEntry, RootCause]]


def _findings(nightly_run: Batch, after: NightlyHistory) -> Iterator[_Group]:
    """Yield one finding for each system and key. Runs that match a known finding are grouped separately."""
    # The shortest scenario that reproduces each finding, with the name of the nightly run that saved it.
    shrunk_scenarios = {
        (shrunk.system, shrunk.key): (saved_in, shrunk) for saved_in, shrunk in after.shortest
    }
    groups = defaultdict(list)
    for run in nightly_run.runs:
        for cause in violations(run):
            entry = known_finding_for(run, cause.key, nightly_run.record.known)
            known_issue = occurrence_of(run, cause.key).known_issue
            system = after.planned[run.test_case]
            groups[system, conclusion.grouping_key(run, cause), entry, known_issue].append((run, cause))
    for (system, _, entry, _), occurrences in groups.items():
        finding = conclusion.describe_finding(system, occurrences, nightly_run.record.known)
        saved_in, saved = shrunk_scenarios.get((system, finding.key), ("", None))
        place = "" if saved_in == nightly_run.name else f"../{saved_in}"
        shortest = conclusion.describe_shortest(saved, nightly_run.directory, place) if saved else None
        first_seen = (after.open[run.test_case, cause.key].since for run, cause in occurrences)
        since = min(first_seen, key=after.nightly_runs.index)
        notes = (f"It was first seen in the nightly run {since}.", *finding.notes)
        finding = replace(finding, notes=notes, shortest=shortest)
        yield _Group(NightlyFinding(**asdict(finding), since=since, known=entry), occurrences)


def _known_outcome(entry: KnownFinding, nightly_run: Batch, after: NightlyHistory) -> KnownOutcome:
    """Return whether a known finding still occurs. It counts as gone only if it is no longer open."""
    if absent_findings.occurs(entry, nightly_run):
        return KnownOutcome(**asdict(entry), state="still occurs")
    test_cases = set(filter(entry.covers, after.planned))
    were_repeated = [
        after.repeats_of(test_case, finding) > 0
        for (test_case, _), finding in after.open.items()
        if test_case in test_cases and entry.describes(finding.occurrence)
    ]
    conclusive = {run.test_case for run in nightly_run.runs if is_conclusive(run)}
    if not (test_cases and test_cases <= conclusive and all(were_repeated)):
        return KnownOutcome(**asdict(entry), state="was not tested")
    return KnownOutcome(**asdict(entry), state="may still occur" if were_repeated else "no longer occurs")


def _first_losses(
    nightly_run: Batch, before: NightlyHistory, after: NightlyHistory
) -> Iterator[NightlyChange]:
    """Yield a change when a test case loses writes for the first time, or first has a forbidden loss.

    A test case that had no result before cannot have changed.
    """
    for test_case, runs in by_test_case(nightly_run.runs).items():
        # A history's `lost` has no entry before the first loss. The entry is True while all losses were
        # permitted, and False ever after. Any difference is therefore a first loss of one of the two kinds.
        had_result = test_case in before.builds or test_case in before.lost
        if had_result and after.lost.get(test_case) != before.lost.get(test_case):
            lost = plural(sum(map(lost_in, runs)), "acknowledged write")
            qualifier = "that its guarantees should have protected " if test_case in before.lost else ""
            sentence = f"{test_case} lost writes {qualifier}for the first time: {lost}."
            yield NightlyChange("first loss", test_case, sentence)


def _new_problems(result: BatchResult, before: NightlyHistory) -> Iterator[NightlyChange]:
    """Yield a change for each problem and each tolerated crash that is new in a test case."""
    for problem in result.problems:
        if new := [name for name in problem.test_cases if (name, problem.key) not in before.open]:
            sentence = f"New problem in {overview.first_names(new)}: {problem.title} ({problem.key})."
            yield NightlyChange("new problem", problem.key, sentence)
    for crash in result.tolerated_crashes:
        if new := [name for name in crash.test_cases if (name, crash.key) not in before.crashes]:
            sentence = f"New tolerated crash in {overview.first_names(new)}: {crash.title} ({crash.key})."
            yield NightlyChange("new crash", crash.key, sentence)


def _changed_findings(
    groups: Sequence[_Group],
    before: NightlyHistory,
    after: NightlyHistory,
) -> Iterator[NightlyChange]:
    for finding, occurrences in groups:
        unseen = [(run, cause) for run, cause in occurrences if (run.test_case, cause.key) not in before.open]
        if unseen:
            new = conclusion.describe_finding(finding.system, unseen, known=())
            names = new.test_cases
            where = names[0] if len(names) == 1 else plural(len(names), "test case")
            if finding.known:
                where += f", but listed as the known finding {finding.known.issue}"
            yield NightlyChange("new finding", new.key, f"New in {where}: {new.title} ({new.key}).")
    open_keys = {key for test_case, key in after.open if test_case in after.planned}
    closed = {key for _, key in before.open.keys() - after.open.keys()}
    for key in sorted(closed - open_keys):
        sentence = f"{key} did not occur again with the seeds that had shown it."
        yield NightlyChange("finding gone", key, sentence)


def _changed_measurements(before: NightlyHistory, after: NightlyHistory) -> Iterator[NightlyChange]:
    for (name, copy), count in after.measured.items():
        if (earlier := before.measured.get((name, copy), count)) != count:
            sentence = (
                f"In {name}, acknowledgements now wait for {copy} on {plural(count, 'node')}, not {earlier}."
            )
            yield NightlyChange("measurement", name, sentence)


def _changed_versions(
    test_cases: Sequence[TestCaseOutcome], before: NightlyHistory, after: NightlyHistory
) -> Iterator[NightlyChange]:
    builds = dict.fromkeys((case.group, before.builds.get(case.name), case.build) for case in test_cases)
    for subject, old_build, new_build in (
        *builds,
        ("acked", f"Acked {before.harness}", f"Acked {after.harness}"),
    ):
        if old_build and new_build and old_build != new_build:
            yield NightlyChange("version", subject, f"{old_build} is now {new_build}.")


def _changed_states(
    test_cases: Sequence[TestCaseOutcome], before: NightlyHistory, after: NightlyHistory
) -> Iterator[NightlyChange]:
    """Yield a change for each test case that was added or removed, or whose state changed except by rotation."""
    for test_case in test_cases:
        name = test_case.name
        state = test_case.state
        old_state = before.states.get(
            name, TestCaseState.WAITING if test_case.rotation else TestCaseState.NOT_RUN
        )
        # It is no change if a test case is deferred, or if it was deferred and now passes or does not count.
        due_to_rotation = state is TestCaseState.WAITING or (
            old_state is TestCaseState.WAITING and (state is TestCaseState.PASSING or not test_case.counts)
        )
        if name not in before.planned:
            yield NightlyChange("test case added", name, f"{name} is new in the plan: {state}.")
        elif state is not old_state and not due_to_rotation:
            better = state.rank() > old_state.rank() and state.verdict is Verdict.PASSED
            yield NightlyChange(
                "better" if better else "worse", name, f"{name} went from {old_state} to {state}."
            )
    for name in before.planned:
        if name not in after.planned:
            yield NightlyChange("test case removed", name, f"{name} is no longer in the plan.")


def _since_last_run(result: NightlyResult) -> Section:
    if not result.previous:
        first = "This is the first nightly run in this directory, so there is nothing to compare."
        return Section("Changes", (first,))
    counts = Counter[str](change.kind for change in result.changes)
    phrases = [
        f"{plural(counts[kind], noun)} {what}"
        for kind, (noun, what) in _CHANGE_PHRASES.items()
        if counts[kind]
    ]
    overall = f"{listed(phrases)}." if phrases else "None."
    return Section(
        f"Changes since {result.previous}", (overall, *(change.sentence for change in result.changes))
    )


def _sections(result: NightlyResult) -> Iterator[Section]:
    reasons = tuple(finding.sentence for finding in result.still_open)
    yield Section("Earlier findings that are still open", reasons, limits_result=True)
    absent = (known for known in result.known if known.state != "still occurs")
    yield Section(
        absent_findings.TITLE,
        tuple(f"{known.subject} ({known.issue}) {known.state}." for known in absent),
    )
    ages = Counter(case.last_ran for case in result.test_cases if case.state is TestCaseState.WAITING)
    waiting = (f"{plural(count, 'test case')}: {age}" for age, count in sorted(ages.items()))
    yield Section("Test cases deferred to a later nightly run", tuple(waiting), limits_result=True)
    missed = (
        case for case in result.test_cases if case.missed_seeds and case.state.verdict is Verdict.PASSED
    )
    seeds = (f"{test_case.name}: {', '.join(map(str, test_case.missed_seeds))}" for test_case in missed)
    yield Section("Fixed seeds that did not run", tuple(seeds), limits_result=True)
