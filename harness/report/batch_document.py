"""Turns the result of a batch into the document that the terminal, Markdown and the HTML page show.

The document answers four questions, and then gives the details:

1. Did each mode keep its guarantee? The verdict is followed by the module `failures`.
2. What does each mode cost, and how much can it lose?
3. What was tested?
4. Would Acked have noticed a bug?

The default output is short, but it includes everything that limits the meaning of a pass. A batch without
`tested`, such as that of `acked fuzz`, cannot answer the questions, so more of its details start open.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from harness.record import batch_result
from harness.record.batch_result import (
    PROTOCOL,
    BatchResult,
    KnownBadResult,
    TestCaseState,
)
from harness.record.run_directory import RunInfo
from harness.report import (
    answers,
    background_text,
    change_text,
    commands,
    environment,
    failures,
    not_tested_text,
    overview,
    probe_text,
    provenance_text,
    summary_text,
    tables,
    trade_off_text,
)
from harness.report.document import (
    MOST_LINES,
    Block,
    Entry,
    Field,
    Fields,
    Figure,
    Fold,
    Items,
    Kind,
    Level,
    Paragraph,
    Section,
    Span,
    Table,
    Text,
    Verbatim,
    abridged,
    code,
    detail,
    joined,
    listing,
    more,
    on_page,
)
from harness.report.failures import Failures
from harness.report.links import Links
from harness.scenario.builtin.fault_scenarios import MEASUREMENTS
from harness.scenario.scenario import DEFAULT_SYSTEM
from harness.text import first_few, plural, upper_first
from harness.verdict import Verdict

ENTRIES_FILE = "to-accept.yaml"

_LOSSES = (
    "Each number counts the acknowledged writes that one run lost. A run fails if it violates the guarantee of "
    "its mode. Some modes permit some losses. A run can also fail without losing a write, for example if a "
    "write is acknowledged too early."
)
_WHERE_TO_REPEAT = "Relative paths refer to the directory in which Acked was started."
_FAULTS = (
    "An isolated node cannot reach the other nodes, but clients still write to it. A destroyed node loses its "
    "power and its disk. If the backend cannot cut the power, Acked kills the server and wipes its data "
    "instead. If a mode needs a node for every write, writes stop for as long as that node is unavailable."
)


def build(result: BatchResult, links: Links, info: RunInfo | None = None) -> Section:
    """Return the report of a batch. `info` describes the command and its host."""
    found = Failures(result, links)
    has_answers = bool(result.coverage.tested)
    blocks: list[Block] = [
        provenance_text.summary(result.provenance, result.about),
        *change_text.since_last_run(result.since_last_run),
        Section(
            on_page(answers.KEPT if has_answers else ""), list(_verdict(result, links, found)), name="kept"
        ),
        Section(detail(trade_off_text.QUESTION), list(_costs(result, links)), name="cost"),
        Section(
            detail(answers.TESTED),
            list(_what_was_tested(result)),
            level=_level_of_context(result),
            name="tested",
        ),
        Section(
            detail(answers.NOTICED),
            list(_known_bad(result, links)) if has_answers else [],
            level=_level_of_context(result),
            name="noticed",
        ),
        Section(detail("Details"), list(_details(result, links, found, info)), name="details"),
    ]
    return Section(detail(_title(result)), blocks)


def _level_of_context(result: BatchResult) -> Level:
    """A quick run must fit on a screen. If it has failed, the costs and the coverage make room for the causes."""
    is_broken = result.quick_run and result.verdict is Verdict.FAILED and not result.configuration
    return Level.summary_if(not is_broken)


def _title(result: BatchResult) -> str:
    programs = dict.fromkeys(setup.program for setup in result.provenance.setups)
    names = list(provenance_text.versions(result.provenance)) or list(programs)
    if len(programs) > 1:
        names = [f"{len(programs)} systems"]
    elif DEFAULT_SYSTEM in programs:
        names = ["the reference store (Acked's built-in example database)"]
    return ": ".join((f"acked {result.command}", *names))


def _verdict(result: BatchResult, links: Links, found: Failures) -> Iterator[Block]:
    if result.coverage.tested:
        yield Paragraph(answers.INTRODUCTION, level=Level.PAGE, style="legend")
    sentences = answers.verdict(result)
    if not result.coverage.tested:
        sentences = f"{sentences} {overview.describe_totals(result)}"
    trade_offs = result.comparison.trade_offs
    describe = partial(trade_off_text.in_a_sentence, beside_restores=bool(result.totals.restores))
    rpo_and_rto = "" if trade_off_text.needs_table(trade_offs) else "".join(map(describe, trade_offs))
    banner: list[Block] = [
        Paragraph((sentences, Span(f" {rpo_and_rto}", level=Level.DIGEST)), style="answer"),
        *(Paragraph(gap, "incomplete") for gap in result.gaps),
        *(Paragraph(caveat, "warning") for caveat in result.notes.caveats),
        Paragraph(joined(answers.verdict_notes(result), " "), "note"),
        Paragraph("The command was interrupted." if result.interrupted else "", level=Level.DETAIL),
    ]
    yield Section(detail(_counts(result)), banner, verdict=result.verdict)
    yield from _first_few(list(found.sections()), 3, "problem")
    if result.configuration and (snippet := result.configuration.snippet):
        remark = (
            " and did not change your files.",
            detail(" Each trial above was one short run with all of these changes."),
        )
        yield Section("Suggested fix", _steps(snippet, remark, links), Fold.CLOSED, name="fix", style="more")


def _steps(snippet: batch_result.Snippet, remark: Text, links: Links) -> list[Block]:
    """Return the steps that change a configuration. `remark` ends the sentence that names their file."""
    file = Span(links.path(snippet.file), Kind.CODE, target=snippet.file)
    return [
        Paragraph(("Acked saved these steps as ", file, remark), style="soft"),
        Verbatim(snippet.text.strip().splitlines(), level=Level.DETAIL),
    ]


def _counts(result: BatchResult) -> Text:
    """Return the verdict, and the number of test cases in each state."""
    badges = []
    for state, phrase in tables.counts(result).items():
        is_excluded = state is TestCaseState.NOT_RUN and result.verdict is Verdict.PASSED
        badges.append(Span(phrase, Kind.BADGE, state.verdict if state.counts and not is_excluded else None))
    crashes = Span(tables.crash_count(result), Kind.BADGE, Verdict.INCONCLUSIVE)
    return joined((Span(result.verdict.upper(), Kind.STRONG), *badges, crashes), " ")


def _first_few(blocks: Sequence[Block], most: int, noun: str) -> Iterator[Block]:
    """Yield the blocks, of which a page collapses all but the first `most`."""
    if len(blocks) <= most + 1:
        yield from blocks
        return
    yield from blocks[:most]
    title = plural(len(blocks) - most, f"more {noun}")
    yield Section(on_page(title), blocks[most:], Fold.CLOSED, style="more")


def _costs(result: BatchResult, links: Links) -> Iterator[Block]:
    if result.comparison.trade_offs:
        yield Section("", list(trade_off_text.blocks(result, links)), level=_level_of_context(result))
    elif result.coverage.tested:
        yield Paragraph("No run measured that.", level=Level.DETAIL)
    losses = tables.losses(result, links)
    if losses.rows:
        sentences = result.comparison.losses.sentences if result.comparison.losses else ()
        blocks: list[Block] = [
            losses,
            Paragraph(_LOSSES, level=Level.PAGE),
            Items(sentences, level=Level.DETAIL),
        ]
        level = Level.DETAIL if _is_long_column_of_zeros(result) else Level.SUMMARY
        yield Section(detail("Lost writes in each scenario"), blocks, Fold.CLOSED, level=level, name="losses")
    yield probe_text.section(result, links)


def _is_long_column_of_zeros(result: BatchResult) -> bool:
    """Return whether the matrix of a configuration is one long column of zeros, which its verdict summarizes."""
    test_cases = tables.in_matrix(result.test_cases)
    has_one_column = len({case.column for case in test_cases}) == 1
    is_clean = all(case.state in (TestCaseState.PASSING, TestCaseState.INAPPLICABLE) for case in test_cases)
    has_zeros = all(case.example and case.example.lost == 0 for case in test_cases if case.state.ran)
    is_long = len(test_cases) > MOST_LINES
    return bool(result.configuration) and has_one_column and is_clean and has_zeros and is_long


def _what_was_tested(result: BatchResult) -> Iterator[Block]:
    yield answers.tested(result)
    yield from _limits(result)
    yield listing("Notes", _notes(result))
    yield Paragraph(", ".join(provenance_text.versions(result.provenance)), "Tested", level=Level.DIGEST)
    if result.runs:
        yield from (Paragraph(line, level=Level.DIGEST) for line in answers.tested_in_short(result))
    yield from not_tested_text.blocks(result)
    yield Paragraph(result.coverage.protocol)
    if quick_run := result.quick_run:
        yield Paragraph(overview.describe_quick_run(result))
        yield Verbatim([quick_run.complete_command] if quick_run.complete_command else [])
        yield Paragraph(answers.COMPLETE_MATRIX, level=Level.PAGE, style="legend")


def _limits(result: BatchResult) -> Iterator[Section]:
    """Yield the sections on what Acked changed, which no format collapses."""
    if config := result.configuration:
        setup = answers.describe_setup(config, compares_modes=len(result.comparison.modes) > 1)
        lines = (detail(setup) if _is_long_column_of_zeros(result) else setup, *config.cluster)
        yield listing("Tested configuration", lines)
    for section in result.notes.sections:
        if section.limits_result:
            yield replace(_abridged(section.title, section.lines), level=Level.summary_if(not section.detail))
    yield replace(_abridged("Repairs", result.notes.repairs), level=Level.DETAIL)


def _abridged(title: str, items: Sequence[Text], fold: Fold = Fold.NEVER) -> Section:
    """Return a list under a heading. The default output shows only the beginning of a long one."""
    return Section(title, [abridged(items)], fold)


def _notes(result: BatchResult) -> Iterator[Text]:
    rows = [case.row for case in result.test_cases]
    runs = overview.examples(result.test_cases)
    if any(rows) and MEASUREMENTS.issuperset(rows):
        yield "No fault scenario was run."
    is_in_verdict = result.quick_run and result.verdict is Verdict.PASSED
    if answers.only_simulated(result) and not is_in_verdict:
        yield "All runs used simulated machines. For real processes, use ", code("--backend local"), "."
    yield from _remarks(result)
    others = [case.name for case in result.test_cases if not case.row and not case.name.endswith(PROTOCOL)]
    if any(rows) and others:
        omitted = f"The tables do not show {plural(len(others), 'other test case')}, such as {others[0]}."
        yield Span(omitted, level=Level.DIGEST)
    yield from (sentence for row in result.coverage.tested for sentence in row.limits)
    yield from map(detail, summary_text.disk_notes(runs))


def _remarks(result: BatchResult) -> Iterator[str]:
    """Yield each remark about the test cases that passed, followed by the names of those test cases."""
    names_by_remark = defaultdict(list)
    for test_case in result.test_cases:
        run = test_case.example
        if run and test_case.state.verdict is Verdict.PASSED and not result.verdicts:
            remarks = {
                "Passed only on retry (flaky)": run.flaky,
                "Not checked for lost writes": run.lost is None,
                f"Passed, but {summary_text.left_out(run)}": summary_text.left_out(run),
            }
            for remark, applies in remarks.items():
                if applies:
                    names_by_remark[remark].append(test_case.name)
    return (f"{remark}: {first_few(cases)}." for remark, cases in names_by_remark.items())


def _known_bad(result: BatchResult, links: Links) -> Iterator[Block]:
    """In the default output, a configuration with a defect stands for the modes that were caught."""
    yield Paragraph(answers.noticed(result), level=Level.DETAIL)
    configurations = answers.known_bad(result)
    notable = configurations
    if any(configuration.has_defect for configuration in configurations):
        notable = [bad for bad in configurations if bad.has_defect or bad.caught is False]
    paragraphs = [
        _describe_known_bad(bad, links, is_notable=bad in notable[:MOST_LINES]) for bad in configurations
    ]
    yield from _first_few(paragraphs, 4, "configuration")
    yield Paragraph(more(len(notable) - MOST_LINES))


def _describe_known_bad(configuration: KnownBadResult, links: Links, *, is_notable: bool) -> Paragraph:
    return Paragraph(
        (answers.describe_known_bad(configuration), links.see(configuration.directory)),
        level=Level.summary_if(is_notable),
        style="" if configuration.caught else "untested",
    )


def _details(result: BatchResult, links: Links, found: Failures, info: RunInfo | None) -> Iterator[Block]:
    fold = Fold.open_if(not result.coverage.tested)
    runs = overview.examples(result.test_cases)
    totals = (result.headline, overview.describe_totals(result)) if result.coverage.tested else ()
    yield _collapsed("Totals", Items(totals))
    yield _collapsed("Findings of the explained losses", *found.explained_findings())
    yield from _problems(result, links, fold)
    yield _abridged("Warnings", [Span(text, Kind.QUOTE) for text in result.notes.warnings], fold)
    yield _fault_scenarios(result)
    yield _collapsed("Side by side", tables.side_by_side(result, links), fold=fold)
    yield provenance_text.details(result.provenance)
    yield from _all_suggestions(result, links)
    yield _collapsed("Combinations", tables.combinations(result, links))
    for section in result.notes.sections:
        if not section.limits_result:
            yield _stored(section, result, links)
    yield _collapsed(
        "Background work while the clients ran", background_text.table(result.coverage.background_work)
    )
    yield _collapsed("How long Acked waited for blocked writes", Items(overview.waits(result)))
    yield _collapsed("Confidence", Items(list(overview.confidence(result))))
    yield _collapsed(
        "Retries",
        Items([(run.name, ": ", failures.first_attempt(run, links)) for run in runs if run.first_attempt]),
    )
    outcomes = sorted(case.state.outcome for case in result.test_cases)
    all_test_cases = (Figure("filter.html", {"outcomes": outcomes}), tables.all_test_cases(result, links))
    yield replace(_collapsed("All test cases", *all_test_cases, fold=fold), name="test_cases")
    if info:
        yield _collapsed("Environment", Fields(environment.describe(info)))
    repeats = environment.commands(commands.of_batch(result, info))
    where = Paragraph(_WHERE_TO_REPEAT if info else "", style="soft")
    yield replace(_collapsed("Reproduce", *repeats, where, fold=fold), name="reproduce", level=Level.PAGE)


def _collapsed(title: str, *blocks: Block, fold: Fold = Fold.CLOSED) -> Section:
    return Section(title, blocks, fold, level=Level.DETAIL)


def _problems(result: BatchResult, links: Links, fold: Fold) -> Iterator[Block]:
    """Yield the accepted findings, the problems, and the lines that would accept the rest."""
    known = [
        (f"{finding.title} (", code(finding.key), "). ", " ".join(finding.notes))
        for finding in result.findings
        if finding.known_as
    ]
    yield replace(_abridged("Known findings", known), level=Level.DIGEST)
    unknown = [problem for problem in result.problems if problem.known_as is None]
    accepted = [problem for problem in result.problems if problem.known_as is not None]
    failing = {case.name for case in result.test_cases if case.state is TestCaseState.FAILING and case.row}
    for title, problems in (
        ("Problems that prevent a pass", unknown),
        ("Known problems", accepted),
        ("Tolerated crashes", result.crashes.kinds),
    ):
        lines = [failures.describe_problem(problem, result, links) for problem in problems]
        # A test case that has failed would not pass without its problems either.
        adds_nothing = problems is unknown and all(failing.issuperset(each.test_cases) for each in problems)
        yield replace(_abridged(title, lines, fold), level=Level.summary_if(not adds_nothing))
    yield from _entries(result, links)


def entries_file(result: BatchResult) -> list[str]:
    """Return the lines of a file of known findings, if any. The issues that did not occur are comments."""
    lines = [f"  - {entry}" for entry in result.entries_to_accept]
    if result.entries_for_later:
        lines.append(
            "  # Another seed may show these issues of the same release. Uncomment those that you accept."
        )
        lines += (f"  # - {entry}" for entry in result.entries_for_later)
    return ["known:", *lines] if lines else []


def _entries(result: BatchResult, links: Links) -> Iterator[Block]:
    if not (lines := entries_file(result)):
        return
    what = "these findings" if result.entries_to_accept else "known issues in advance"
    file = Span(links.path(ENTRIES_FILE), Kind.CODE)  # no link, because published pages lack the file
    advice = (f"To accept {what} with --known, complete ", file)
    if result.entries_to_accept:
        yield Paragraph(advice, level=Level.DIGEST)
    yield replace(_collapsed("Accepting the findings", Paragraph(advice), Verbatim(lines)), name="accept")


def _fault_scenarios(result: BatchResult) -> Section:
    blocks: list[Block] = []
    if (answer := result.comparison.losses) and answer.fault_scenarios:
        blocks.append(Paragraph(_FAULTS, style="soft"))
        for heading, names in answer.groups.items():
            fields = [
                Field(name, ". ".join(map(upper_first, answer.fault_scenarios[name]))) for name in names
            ]
            blocks.append(Section(heading.capitalize(), [Fields(fields)]))
    return Section("Fault scenarios", blocks, Fold.CLOSED, level=Level.PAGE)


def _all_suggestions(result: BatchResult, links: Links) -> Iterator[Section]:
    if result.configuration and (snippet := result.configuration.full_snippet):
        blocks = _steps(snippet, ".", links)
        yield Section("All suggested changes, including untested ones", blocks, Fold.CLOSED, level=Level.PAGE)


def _stored(section: batch_result.Section, result: BatchResult, links: Links) -> Section:
    """Return a section that a command or a feature has added to the result."""
    if not (section.rows or section.detail):
        return _abridged(section.title, section.lines, Fold.open_if(not result.coverage.tested))
    test_cases = {case.name: case for case in result.test_cases}
    rows = [
        [Entry(links.to_test_case(name, test_cases.get(name))), *map(Entry, values)]
        for name, *values in section.rows
    ]
    return _collapsed(section.title, Table(section.title, section.columns, rows), Items(section.lines))
