"""Builds the parts of a run's report that say what the checks found: the causes, and the table of the checks."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness.analysis.checking import meaning
from harness.api.checker import CheckResult, ExplanationLine, Finding
from harness.api.losses import describe_permission
from harness.record.result import RootCause, RunResult
from harness.report import next_steps
from harness.report.document import (
    Block,
    Entry,
    Field,
    Fields,
    Fold,
    Items,
    Kind,
    Level,
    Paragraph,
    Row,
    Section,
    Span,
    Text,
    Verbatim,
    code,
    detail,
    joined,
    on_page,
    table,
)
from harness.report.summary_text import instant
from harness.text import brief, plural
from harness.verdict import NOT_APPLICABLE, Verdict

_NOT_APPLICABLE = "The run contained nothing for this check to examine. That is neither a pass nor a failure."
_PERMITTED = (
    "The checks counted these anomalies. They are not violations, because a rule permits each of them."
)


def main_sentence(result: RunResult) -> str:
    """Return the sentence that explains the verdict, or "" if the first cause does not give the verdict."""
    return next((cause.sentence for cause in result.causes[:1] if cause.verdict is result.verdict), "")


def causes(result: RunResult, *, has_timeline: bool) -> Iterator[Section]:
    """Yield a section for each cause. Only the most severe one starts open."""
    said = {main_sentence(result)}
    for number, cause in enumerate(result.causes):
        # The default output does not follow a permitted loss.
        level = Level.DETAIL if cause.verdict is Verdict.PASSED else Level.SUMMARY
        steps = [_step(line, has_timeline=has_timeline) for line in cause.lines]
        blocks: list[Block] = [
            Paragraph("" if cause.sentence in said else cause.sentence),
            Fields(steps, level=level, style="steps"),
            *(Paragraph(code(str(quote)), "log", level=level) for quote in cause.logged),
            *_known_issue(cause),
        ]
        said.add(cause.sentence)
        if cause.consequences:
            blocks.append(Paragraph(f"Other effects of this cause: {'; '.join(cause.consequences)}."))
        for checker, findings in _findings_of(cause, result.checks).items():
            is_open = not number and not cause.lines and len(findings) <= 3
            blocks.append(_findings(f"Details from {checker}", findings, Fold.open_if(is_open)))
        blocks += _identifiers(cause)
        yield Section(_title(number, result), blocks, Fold.open_if(not number), cause.verdict, style="cause")


def _title(number: int, result: RunResult) -> Text:
    """The default output omits the title of the first cause if the headline already says the same."""
    cause = result.causes[number]
    has_all_losses = cause.lost and not any(other.lost for other in result.causes[1:])
    is_like_headline = has_all_losses or cause.wrong_data or cause.title == result.headline
    is_in_headline = not number and cause.verdict is result.verdict and is_like_headline
    if is_in_headline and len(result.causes) == 1:
        return detail("How it happened" if cause.lines else "What the checks found")
    place = f"Cause {number + 1} of {len(result.causes)}, " if len(result.causes) > 1 else ""
    word = describe_permission(result.assumed) if cause.verdict is Verdict.PASSED else cause.verdict.value
    title = (on_page(place), Span(word, verdict=cause.verdict), f": {cause.title}")
    return detail(title) if is_in_headline else title


def _step(line: ExplanationLine, *, has_timeline: bool) -> Field:
    time = "" if line.at_ns is None else instant(line.at_ns)
    label = Span(time, target="#timeline" if has_timeline else "", at_ns=line.at_ns)
    return Field(label, line.text, decisive=line.decisive)


def _known_issue(cause: RootCause) -> Iterator[Paragraph]:
    if cause.resembles:
        yield from next_steps.as_paragraphs(next_steps.of_resemblances([cause]))
        advice = "To accept it, add this entry to your file of known findings: "
        yield Paragraph((advice, code(f"- {cause.resembles.entry}")), level=Level.DETAIL, style="soft key")


def _identifiers(cause: RootCause) -> Iterator[Paragraph]:
    """Yield the rules that decided about the losses, and the key of a violation."""
    if cause.rules:
        rules = ((code(rule), f" ({plural(count, 'write')})") for rule, count in cause.rules.items())
        text = (
            f"Decided by the {'rules' if len(cause.rules) > 1 else 'rule'} ",
            joined(rules, ", "),
            ". The manual's page “Rules for verdicts and lost writes” defines each rule.",
        )
        yield Paragraph(text, level=Level.DETAIL, style="soft key")
    if cause.verdict is Verdict.FAILED:
        yield Paragraph(("Finding key: ", code(cause.key)), level=Level.DETAIL, style="soft key")


def _findings_of(cause: RootCause, checks: Sequence[CheckResult]) -> Mapping[str, list[Finding]]:
    """Return the findings of a cause by checker, beginning with the checker that reported the cause."""
    by_checker = defaultdict[str, list[Finding]](list, {cause.checker: []})
    grouped = set(cause.findings)
    for number, check in enumerate(checks):
        for index, finding in enumerate(check.findings):
            if (number, index) in grouped:
                by_checker[check.checker].append(finding)
    return by_checker


def _findings(title: str, findings: Sequence[Finding], fold: Fold) -> Section:
    """Only a page lists findings, but every format has the lines of an error, such as its traceback."""
    blocks: list[Block] = []
    for finding in findings:
        is_error = finding.verdict is Verdict.ERROR
        blocks.append(
            Paragraph(finding.title if is_error else brief(finding.title), level=Level.PAGE, style="finding")
        )
        blocks.append(
            Verbatim(finding.lines) if is_error else Items(list(map(brief, finding.lines)), level=Level.PAGE)
        )
    return Section(on_page(title), blocks, fold, style="more")


def checks(result: RunResult) -> Iterator[Block]:
    """Yield the outcome of each check, the findings that belong to no cause, and the permitted anomalies."""
    for verdict in (*reversed(Verdict), None):
        outcome = verdict or NOT_APPLICABLE
        names = [check.checker for check in result.checks if check.outcome == outcome]
        yield Paragraph(", ".join(names), f"Checks ({outcome})", level=Level.DIGEST)
    rows: list[Row] = []
    meanings = []
    without_cause = []
    grouped = {place for cause in result.causes for place in cause.findings}
    for number, check in enumerate(result.checks):
        explanation = meaning(check.checker)
        name = f"check-{number + 1}"
        verdict = None if check.outcome == NOT_APPLICABLE else check.verdict
        rows.append(
            {
                "Check": Entry(
                    Span(check.checker, target=f"#{name}" if explanation else ""), hint=explanation
                ),
                "Verdict": Span(str(check.outcome), Kind.BADGE, verdict),
                "Summary": check.summary,
            }
        )
        meanings.append(Field(check.checker, explanation, name=name))
        others = [finding for index, finding in enumerate(check.findings) if (number, index) not in grouped]
        title = f"{plural(len(others), 'more finding')} of {check.checker}"
        without_cause.append(_findings(title, others, Fold.CLOSED))
    glossary = Fields([*meanings, Field(NOT_APPLICABLE, _NOT_APPLICABLE)])
    blocks: list[Block] = [
        replace(table("Checks", rows), level=Level.DETAIL, style="checks", column_styles={"Summary": "wide"}),
        *without_cause,
        Section("What each check means", [glossary], Fold.CLOSED, level=Level.PAGE, style="more meanings"),
    ]
    yield Section(detail("Checks"), blocks, name="checks")
    yield from _permitted_anomalies(result.checks)


def _permitted_anomalies(results: Sequence[CheckResult]) -> Iterator[Section]:
    rows: list[Row] = [
        {
            "Check": check.checker,
            "Count": plural(exemption.count, "time"),
            "Anomaly": exemption.anomaly,
            "Rule": (code(exemption.rule), f": {exemption.reason}"),
        }
        for check in results
        for exemption in check.exemptions
    ]
    if rows:
        title = "Permitted anomalies"
        anomalies = replace(
            table(title, rows), style="checks", column_styles={"Anomaly": "wide", "Rule": "wide"}
        )
        yield Section(
            title, [Paragraph(_PERMITTED, style="soft"), anomalies], level=Level.DETAIL, name="permitted"
        )
