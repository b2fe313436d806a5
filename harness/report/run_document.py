"""Turns the result of a run into the document that the terminal, Markdown and the HTML page show.

A run that ended early, or whose plugins this host lacks, still gets a report, so everything in a `RunPage` but the
result is optional. The terminal is given only the result, so whatever needs more has the level `PAGE`.
"""

import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

from harness import features
from harness.analysis import confidence, problems
from harness.api import runbook
from harness.api.contract import TEXTS, Contract
from harness.api.losses import RestoreLosses, Rpo, longest_rpo
from harness.api.machine import describe_unexpected_exits
from harness.record.result import EXPECTATIONS, RunResult
from harness.record.run_directory import RunInfo
from harness.record.summary import summarize
from harness.report import (
    environment,
    latency_text,
    next_steps,
    probe_text,
    run_causes,
    run_faults,
    step_table,
    summary_text,
    terminal,
)
from harness.report.document import (
    SHORT,
    VERBOSE,
    Block,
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
    Text,
    Verbatim,
    abridged,
    aside,
    code,
    detail,
    joined,
    on_page,
    plain,
)
from harness.report.summary_text import seconds
from harness.scenario import plugin_facts
from harness.scenario.scenario import Scenario
from harness.text import escape_invisible, milliseconds, plural
from harness.verdict import Verdict

if TYPE_CHECKING:
    from harness.report.sequence import Chart
    from harness.report.timeline.build import Timeline

_ONLY_EXPECTATION = (
    "An expectation of the scenario was not met. No check found a violation of the mode's guarantee."
)
_RESTORE = (
    "These guarantees do not cover a restore from a backup. The restored data must contain the backup and the "
    "archived log, without a hole. The later writes make up the RPO of the restore."
)
_PRIVATE_FILES = (
    "The history and the logs are in this run's directory on the host that ran Acked. The reports of nightly runs "
    "and of shards do not link to them, because they are not published."
)


class RunFiles(Struct, frozen=True, kw_only=True):
    """Links to those files of a run that exist. Each mapping has the relative URL for each link text."""

    main: Mapping[str, str] = {}
    logs: Mapping[str, str] = {}
    private: bool = False
    """True in a nightly run or a shard. Its pages are published alone, so they must not link to other files."""


class RunPage(Struct, frozen=True, kw_only=True):
    """The contents of a run's report. All times are relative to the start of the history."""

    result: RunResult
    scenario: Scenario | None = None
    info: RunInfo | None = None
    contract: Contract | None = None
    timeline: Timeline | None = None
    started_ns: int | None = None
    """When the clients started."""
    commands: tuple[tuple[str, str], ...] = ()
    knows_mode: bool = True
    files: RunFiles = RunFiles()
    in_batch: bool = False
    steps: tuple[step_table.StepRow, ...] = ()
    """Empty for the short form of a scenario, for which the table of faults says everything."""
    feature_tables: Mapping[str, Sequence[object]] = {}
    """The rows for each template that a feature adds."""
    sequence: Chart | None = None
    """The sequence chart. Only a failed run has one."""
    sequence_error: str | None = None


def build(page: RunPage) -> Section:
    """Return the report of a run."""
    result = page.result
    # If an error ended the run before its first write, omit the statistics and the checks.
    operations = result.acknowledged + result.failed_operations + result.unknown
    is_checked = bool(result.checks) and bool(operations or not result.error)
    has_failed = result.verdict is Verdict.FAILED
    blocks = [
        *_header(page),
        *_verdict(page),
        *run_causes.causes(result, has_timeline=page.timeline is not None),
        *_notes(result),
    ]
    if is_checked:
        blocks += _statistics(result)
    if result.checks:
        blocks += _what_happened(page)
    if is_checked and not has_failed:
        blocks.append(_confidence(result))
    blocks += _figures(page)
    if result.checks:
        blocks += (
            block for block in run_causes.checks(result) if is_checked or block.level is not Level.DIGEST
        )
    if is_checked and has_failed:
        blocks.append(_confidence(result))
    blocks += (Paragraph(code(cause.key), "key") for cause in problems.problems_of(summarize(result)))
    blocks += _setup(page)
    return Section(detail(result.name), blocks)


def lines(result: RunResult, *, short: bool = False) -> Iterator[str]:
    """Yield the report of a run as lines that are not wrapped, for the message of a failed test."""
    widths = terminal.Widths(text=sys.maxsize, table=sys.maxsize)
    for line in terminal.render([build(RunPage(result=result))], SHORT if short else VERBOSE, widths):
        yield escape_invisible(plain(tuple(line))).rstrip()


def _header(page: RunPage) -> Iterator[Block]:
    result = page.result
    scenario = page.scenario
    system = result.system or (scenario.system if scenario else "")
    parts = (
        f"Mode {result.mode}",
        f"{system} {' and '.join(result.versions)}".strip(),
        plural(result.nodes, "node") if result.nodes else "",
        f"{result.backend} backend" if result.backend else "",
        f"seed {result.seed}",
    )
    yield Paragraph(joined(parts, " · "), level=Level.DETAIL, style="kicker")
    if scenario:
        yield Paragraph(scenario.description, level=Level.PAGE)
    if result.mode_settings:
        yield Paragraph(f"To select {result.mode}, Acked set {result.mode_settings}.")
    targets = {
        "← all test cases": "../../report.html" if page.in_batch else "",
        **page.files.main,
        "logs": "#logs" if page.files.logs else "",
        "lost writes": "#lost-writes" if page.timeline and page.timeline.lost else "",
        "step by step": "#steps" if page.sequence else "",
        "checks": "#checks" if result.checks else "",
        "reproduce": "#reproduce" if page.commands else "",
    }
    yield Paragraph(_links(targets), level=Level.PAGE, style="links navigation")


def _links(targets: Mapping[str, str]) -> Text:
    return joined((Span(text, target=target) for text, target in targets.items() if target), " ")


def _verdict(page: RunPage) -> Iterator[Block]:
    result = page.result
    is_quotation = result.verdict is Verdict.ERROR or result.skipped
    headline = Span(result.headline, Kind.QUOTE if is_quotation else Kind.PLAIN)
    banner: list[Block] = [Paragraph(run_causes.main_sentence(result))]
    if result.error:
        first, *rest = result.error.strip().split("\n")
        banner.append(Paragraph(Span("" if first == result.headline else first, Kind.QUOTE), "error"))
        banner.append(Verbatim(rest))
    if result.interrupted and result.checks:
        banner.append(Paragraph("The run was interrupted, so the verdict covers only the recorded part."))
    word = Span(result.verdict.upper(), verdict=result.verdict)
    yield Section((word, ": ", headline), banner, verdict=result.verdict)
    yield from (Paragraph(Span(warning, Kind.QUOTE), "warning") for warning in result.warnings)
    for row in page.steps:
        if row.stopped and result.checks:
            step = Span(f"step {row.number}", target=f"#step-{row.number}")
            text = (
                "The scenario stopped at ",
                step,
                ", ",
                code(row.text),
                ", because its condition was not met.",
            )
            yield Paragraph(text, level=Level.PAGE)
    if [check.checker for check in result.checks if check.verdict is Verdict.FAILED] == [EXPECTATIONS]:
        yield Paragraph(_ONLY_EXPECTATION, level=Level.DETAIL)
    if page.contract and page.scenario:
        exceptions = Span("the cases that the mode permits", target="#guarantee" if page.knows_mode else "")
        guarantee: Text = (
            f"an acknowledged write is {page.contract.guarantee}, and is not lost except in ",
            exceptions,
            ".",
        )
        if page.scenario.guarantee:
            guarantee = f"{page.scenario.guarantee}, under any fault."
        yield Paragraph(guarantee, "guarantee", level=Level.PAGE, style="guarantee")
    if result.measurement:
        yield from probe_text.of_run(result.measurement)


def _notes(result: RunResult) -> Iterator[Paragraph]:
    yield from next_steps.as_paragraphs(next_steps.of_settings(result))
    yield from (Paragraph(line, "note") for line in summary_text.notes(result))
    limits = map(detail, summary_text.storage_limits([result]))
    for text in (*limits, *summary_text.disk_notes([result]), *summary_text.partial_writes(result)):
        yield Paragraph(text, "note", style="soft")
    for line in describe_unexpected_exits(result.state.incidents.unexpected_exits):
        yield Paragraph(Span(line, Kind.QUOTE), "exited")


def _statistics(result: RunResult) -> Iterator[Block]:
    deletes = f"deletes: {result.deletes:,}" if result.deletes else ""
    rule = f"by the rule {result.failover_rule}" if result.failover_rule else ""
    p99 = "" if result.timing.latency.p99 is None else f"p99: {milliseconds(result.timing.latency.p99)}"
    fields = [
        Field(("Acknowledged", on_page(" writes")), (f"{result.acknowledged:,}", detail(aside(deletes)))),
        Field(("Unknown", on_page(" writes")), f"{result.unknown:,}"),
        Field(("Failed", on_page(" writes")), f"{result.failed_operations:,}"),
        Field("Lost", (summary_text.lost(result), aside(summary_text.loss_statuses(result)))),
        Field("Failovers", (str(result.failovers), detail(aside(rule))) if result.has_primary else ""),
        Field("Switchovers", str(result.switchovers) if result.switchovers else ""),
        Field("Data lost (RPO)", _rpo(result.rpo)),
        Field("Restore RPO", _restore_rpo(result.restores)),
        Field("Recovery (RTO)", (seconds(result.rto), detail(aside(_describe_rto(result))))),
        Field("Latency (p50)", (milliseconds(result.timing.latency.p50), aside(p99))),
    ]
    yield Fields(fields, compact=True, style="statistics")
    yield Paragraph(summary_text.background_work(result), "background work", style="soft")
    yield Paragraph(summary_text.saturation(result))
    yield Paragraph(summary_text.left_out(result), "warning")
    outages = list(summary_text.outages(result.timing.outages))
    title = detail(plural(len(outages), "outage"))
    yield Section(title, [abridged(outages)], Fold.open_if(len(outages) <= 6), style="more")
    yield latency_text.of_run(result.timing.stretches)


def _restore_rpo(restores: Sequence[RestoreLosses]) -> Text:
    if not restores:
        return ""
    if missing := sum(restore.missing for restore in restores):
        return "exceeded", aside(f"{plural(missing, 'required write')} missing")
    return _rpo(longest_rpo(restores))


def _rpo(rpo: Rpo | None) -> Text:
    if not (rpo and rpo.operations):
        return summary_text.rpo(rpo)
    size = aside(f"{plural(rpo.operations, 'operation')}, {rpo.bytes:,} bytes")
    return f"{rpo.seconds:.2f} s", size, detail(aside(summary_text.lag(rpo.lag) if rpo.lag else ""))


def _describe_rto(result: RunResult) -> str:
    if result.rto is not None:
        return "the longest outage"
    return "an outage never ended" if result.timing.outages and not result.timing.outages[-1].ended else ""


def _what_happened(page: RunPage) -> Iterator[Block]:
    result = page.result
    for template, rows in page.feature_tables.items():
        if rows:
            yield Figure(template, {"rows": rows, "contract": page.contract})
    if page.steps:
        yield step_table.section(page.steps, is_open=result.verdict is Verdict.INCONCLUSIVE)
    texts = zip(result.preconditions, summary_text.preconditions(result), strict=True)
    items = Items(
        [(on_page(run_faults.mark(succeeded=fact.met)), text) for fact, text in texts], style="evidence"
    )
    # The table of steps shows the preconditions, apart from those of the features.
    are_shown = page.steps and not any(fact.that in features.PRECONDITIONS for fact in result.preconditions)
    yield Section(
        detail("Preconditions"),
        [items],
        Fold.CLOSED if are_shown else Fold.NEVER,
        level=Level.DETAIL if all(fact.met for fact in result.preconditions) else Level.SUMMARY,
        name="preconditions",
        style="more" if are_shown else "",
    )
    yield from run_faults.crash_points(result, is_search=bool(page.scenario and page.scenario.crash_points_s))


def _confidence(result: RunResult) -> Section:
    estimate = confidence.from_runs([summarize(result)])
    weaknesses = Items(estimate.weaknesses)
    if result.verdict is Verdict.FAILED:
        return Section("What this run did not cover", [weaknesses], level=Level.DETAIL, name="confidence")
    sentence = Span(f"{estimate.sentence or estimate.tally}.", Kind.STRONG)
    more = " This result has the following limitations:" if estimate.weaknesses else ""
    return Section(
        "Confidence", [Paragraph((sentence, more)), weaknesses], level=Level.DETAIL, name="confidence"
    )


def _figures(page: RunPage) -> Iterator[Block]:
    if page.timeline:
        yield Figure("timeline.html", {"timeline": page.timeline})
    if page.sequence:
        yield Figure("sequence.html", {"sequence": page.sequence})
    elif page.sequence_error:
        yield Paragraph(
            f"The sequence chart is not available: {page.sequence_error}", level=Level.PAGE, style="soft"
        )


def _setup(page: RunPage) -> Iterator[Block]:
    """Yield what was guaranteed and tested, and how to repeat the run."""
    result = page.result
    scenario = page.scenario
    if page.contract and scenario and page.knows_mode:
        blocks = list(_guarantee(page.contract, scenario, has_restore=bool(result.restores)))
        yield Section("What was guaranteed", blocks, level=Level.PAGE, name="guarantee")
    if result.state.startup.settings:
        unused = scenario.config.unused if scenario and scenario.config else ()
        yield Section(
            "Settings",
            environment.settings(result.state.startup.settings, unused),
            level=Level.PAGE,
            name="settings",
        )
    yield from run_faults.manual_failovers(result.injections)
    yield from run_faults.faults(result.injections, page.started_ns)
    files = Paragraph(_PRIVATE_FILES if page.files.private else "", style="soft")
    logs = Paragraph(_links(page.files.logs), "logs", name="logs", style="links")
    yield Section(
        "Reproduce", [*environment.commands(page.commands), files, logs], level=Level.PAGE, name="reproduce"
    )
    yield Section("Environment", list(_environment(page)), level=Level.DETAIL)


def _guarantee(contract: Contract, scenario: Scenario, *, has_restore: bool) -> Iterator[Block]:
    sentences = [f"The mode guarantees that an acknowledged write is {contract.guarantee}."]
    if contract.copies.degrades:
        sentences.append(
            "The system may acknowledge with fewer copies if it marks the write as degraded. "
            "The guarantee then covers only those copies."
        )
    if contract.copies.requires_second_disk:
        sentences.append(contract.storage.describe(replicated=True))
    else:
        sentences.append(
            "The mode does not guarantee a copy on a second disk, "
            "so corrupted data or an erased disk can lose writes."
        )
    yield Paragraph(" ".join(sentences))
    if scenario.guarantee:
        yield Paragraph(f"The scenario guarantees more: {scenario.guarantee}, under any fault.")
    else:
        yield Paragraph("An acknowledged write may be lost only in these cases:", style="soft")
        yield Items([TEXTS[permit] for permit in contract.permits])
    if has_restore:
        yield Paragraph(_RESTORE)
    # With only client access to the servers, Acked cannot observe elections.
    if contract.has_primary and not plugin_facts.is_endpoints(scenario.backend):
        rules = (
            f"Failover: {contract.failover.kind}. Read visibility: {contract.reads.visibility}. "
            f"Nodes: {', '.join(contract.nodes)}."
        )
        election = (
            f"An election requires: {contract.election}. "
            "If no election succeeds, an operator follows this runbook:"
        )
        blocks: list[Block] = [
            Paragraph(election),
            Items(runbook.INSTRUCTIONS, numbered=True),
            Paragraph(rules, style="soft"),
        ]
        yield Section("How a new primary is chosen", blocks, Fold.CLOSED, style="more guarantee")


def _environment(page: RunPage) -> Iterator[Block]:
    state = page.result.state
    fields = environment.describe(page.info) if page.info else []
    if server := state.startup.server:
        package = (", SHA-256 ", code(server.package_sha256)) if server.package_sha256 else ""
        fields.append(Field("Server", (code(server.program), ", SHA-256 ", code(server.sha256))))
        fields.append(Field("Installed from", (server.source, package)))
    fields.append(
        Field(
            "Phases",
            ", ".join(f"{phase} {time_s:.2f} s" for phase, time_s in state.incidents.seconds.items()),
        )
    )
    yield Fields(fields)
