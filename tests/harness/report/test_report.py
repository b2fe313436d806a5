"""The pages: complete, inert whatever names and values contain, and readable without the network."""

import re
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace

from harness.analysis.grouping import group_findings
from harness.api import sharing
from harness.api.checker import CheckResult, ExplanationLine, Finding
from harness.api.contract import Mode, contract_for
from harness.api.injection import Evidence, Injection
from harness.api.losses import Rpo
from harness.api.run_state import Incidents, RunState
from harness.batch.conclude.headline import describe_problems
from harness.errors import DamagedError
from harness.history.history import History
from harness.history.operation import Operation, Outcome
from harness.record import formats, summary
from harness.record.batch_result import (
    BatchFinding,
    BatchNotes,
    BatchResult,
    Counterexample,
    LossesByMode,
    ModeComparison,
    Section,
    TestCaseResult,
    TestCaseState,
    describe_passes,
)
from harness.record.recording import Recording
from harness.record.result import Latency, RootCause, RunResult, Timing
from harness.record.run_directory import RunInfo
from harness.report import batch_report, junit, run_document, run_page
from harness.report import pages as templates
from harness.report.document import SYMBOLS
from harness.report.run_document import RunPage
from harness.report.sequence import Chart, Gap, Row
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from tests.support.fakes import batch
from tests.support.timelines import timeline_of

pytestmark = pytest.mark.slow

S = 1_000_000_000
HOSTILE = "<script>alert(1)</script>\"'><img src=x onerror=alert(2)>{{ 7*7 }}{% endraw %}\x00\u202e</svg>"
TAME = re.sub(r"[^\w ]", "x", HOSTILE)
"""As long, and wrapped at the same places."""


def operations() -> Iterator[Operation]:
    for number in range(400):
        outcome = (Outcome.OK, Outcome.OK, Outcome.FAIL, Outcome.INFO)[number % 4]
        call_ns = 2 * S + number * 10_000_000
        returned = None if number == 399 else call_ns + 2_000_000
        yield Operation(
            id=number, process=0, f="append", call_ns=call_ns, return_ns=returned, outcome=outcome
        )


def page(text: str = "plain", verdict: Verdict = Verdict.FAILED) -> RunPage:
    """Return a page on which every text that can come from outside is `text`."""
    injection = Injection(
        id=0,
        fault=text,
        targets=(text,),
        detail=text,
        from_ns=3 * S,
        until_ns=4 * S,
        injected=(Evidence(what=text, shown=True),),
        healed=(Evidence(what=text, shown=False),),
        error=text,
    )
    checks = tuple(check_result(text, verdict, number) for number in range(2))
    result = RunResult(
        name=text,
        verdict=verdict,
        mode=text,
        seed=7,
        acknowledged=812,
        looked_for=812,
        lost=3,
        permitted=2,
        forbidden=1,
        rpo=Rpo(operations=3, bytes=60, seconds=0.25),
        rto=1.5,
        failovers=2,
        timing=Timing(latency=Latency(p50=0.002, p99=0.03)),
        checks=checks,
        injections=(injection,),
        error=text,
        skipped=text,
        warnings=(text,),
        state=RunState(incidents=Incidents(seconds={text: 1.0})),
    )
    history = History.of(replace(each, f=text) for each in operations())
    contract = contract_for(Mode.ASYNC, ("n1", "n2"))
    return RunPage(
        result=replace(result, causes=tuple(cause(text, *each) for each in enumerate(result.checks))),
        scenario=Scenario(name="x", mode=Mode.ASYNC, description=text, system=text),
        info=info(text),
        contract=replace(contract, guarantee=text),
        timeline=timeline_of(history, injections=(injection,)),
        started_ns=2 * S,
        commands=((text, text),),
        sequence=Chart(
            columns=("clients", text),
            rows=(
                Row(at_ns=2 * S, who="clients", kind="call", text=text),
                Gap(rows=3),
                Row(at_ns=3 * S, who=None, kind="fault", text=text),
                Row(at_ns=4 * S, who=text, kind="major", text=f"PRIMARY {text}"),
            ),
            violations=(),
        ),
    )


def cause(text: str, number: int, check: CheckResult) -> RootCause:
    return RootCause(
        verdict=check.verdict, checker=check.checker, key=text, title=text, sentence=text, consequences=(text,),
        lines=(ExplanationLine(S, text, decisive=True), ExplanationLine(None, text)), findings=((number, 0),),
    )  # fmt: skip


def check_result(text: str, verdict: Verdict, number: int) -> CheckResult:
    finding = Finding(verdict=verdict, title=text, lines=(text, text))
    return CheckResult(checker=f"{text} {number}", verdict=verdict, summary=text, findings=(finding,))


def info(text: str) -> RunInfo:
    return RunInfo(
        acked="0.1.0", python="3.11", kernel=text, distribution=text, packages={text: text}, cores=2, seed=7,
        command=("acked", text), started="2026-01-31T10:15:00+00:00",
    )  # fmt: skip


def verification(text: str = "plain") -> BatchResult:
    """Return a result with a test case for each verdict and one that was not run."""
    run = summary.summarize(page(text).result, directory=Path("test_cases", text))
    test_cases = [
        TestCaseResult(
            name=text, state=TestCaseState.of(verdict), headline=text, why=text, runs=1,
            example=replace(run, verdict=verdict, skipped=None),
        )
        for verdict, fault in zip(Verdict, ("kill", text, None, None), strict=True)
    ]  # fmt: skip
    test_cases.append(TestCaseResult(name=text, state=TestCaseState.NOT_RUN, headline=text))
    shortest = Counterexample(
        file=f"shortest/{text.replace('/', '')}", faults=1, operations=3, complete=True, run=run.directory
    )
    finding = BatchFinding(
        key=text, system=text, title=text, sentence=text, runs=1, lost=3, test_cases=(text,), seeds=(7,),
        example=run,
        shortest=shortest, notes=(text,),
    )  # fmt: skip
    sections = (Section(text, (text,)), Section(text, columns=(text, text), rows=((text, text),)))
    return replace(
        batch.EMPTY, verdict=Verdict.FAILED, command=text, headline=text, about=text, test_cases=tuple(test_cases),
        findings=(finding,), gaps=(text, text), notes=BatchNotes(warnings=(text,), sections=sections),
        failed_scenarios_directory="failed", directory=text,
        comparison=ModeComparison(losses=LossesByMode(modes={text: text}, fault_scenarios={text: (text, text)})),
    )  # fmt: skip


class Tags(HTMLParser):
    """Collects every tag, attribute and piece of text of a page."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.attributes: list[tuple[str, str | None]] = []
        self.text = ""
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.attributes += attrs

    def handle_data(self, data: str) -> None:
        self.text += data


def pages(text: str) -> dict[str, str]:
    links = {verification(text).test_cases[0].example.directory}
    return {
        "run": run_page.render_run(page(text)),
        "verify": batch_report.render(verification(text), info(text), links),
    }


@pytest.mark.parametrize("kind", ["run", "verify"])
def test_pages_escape_all_text_from_outside(kind: str) -> None:
    plain, hostile = Tags(pages(TAME)[kind]), Tags(pages(HOSTILE)[kind])
    # The same elements, whatever the texts are: nothing that was put in became markup.
    assert hostile.tags == plain.tags
    assert [name for name, _ in hostile.attributes] == [name for name, _ in plain.attributes]
    assert "<script>alert(1)</script>" in hostile.text
    assert "{{ 7*7 }}" in hostile.text


@pytest.mark.parametrize("kind", ["run", "verify"])
def test_a_page_loads_nothing_from_the_network(kind: str) -> None:
    text = pages(HOSTILE)[kind]
    tags = Tags(text)
    assert not {"link", "img", "iframe", "object", "embed", "base", "form"} & set(tags.tags)
    assert [value for name, value in tags.attributes if name in ("src", "srcset", "data", "action")] == []
    assert not [name for name, _ in tags.attributes if name.startswith("on")]
    style = "".join(re.findall(r"<style>(.*?)</style>", text, re.DOTALL))
    assert re.findall(r"url\((?!#)|@import", style) == []
    assert "default-src 'none'" in text
    links = [value for name, value in tags.attributes if name == "href"]
    assert all(link.startswith(("test_cases/", "#")) for link in links)


@pytest.mark.parametrize("verdict", Verdict)
def test_the_page_of_a_run_shows_its_verdict_statistics_and_guarantee(verdict: Verdict) -> None:
    text = Tags(run_page.render_run(page("plain", verdict))).text
    for expected in (
        verdict.upper(), SYMBOLS[verdict], "812", "2 permitted, 1 forbidden",
        "0.25 s", "3 operations, 60 bytes", "1.50 s", "2.0 ms", "30.0 ms", "What was guaranteed",
        "a failover dropped a suffix", "2.000 s", "3.000 s", "4.000 s", "seed 7",
    ):  # fmt: skip
        assert expected in text


def test_the_page_of_a_violation_has_a_sequence_chart() -> None:
    text = Tags(run_page.render_run(page("plain"))).text
    assert "Step by step" in text
    assert "3 rows left out" in text
    assert "PRIMARY plain" in text
    assert "Step by step" not in run_page.render_run(replace(page("plain"), sequence=None))


def test_a_page_is_rendered_although_its_sequence_chart_fails() -> None:
    without_chart = replace(page("plain"), sequence=None, sequence_error="no workload is called 'x'")
    text = Tags(run_page.render_run(without_chart)).text
    assert "The sequence chart is not available: no workload is called 'x'" in text


def test_long_lines_of_errors_are_not_shortened() -> None:
    long = f'  File "/home/{"x" * 60}/ledger.py", line 203, in ^^^^^^^^^^^^'
    result = page("plain").result
    checks = tuple(
        replace(check, findings=(Finding(verdict=verdict, title=verdict, lines=(long,)),))
        for check, verdict in zip(result.checks, (Verdict.ERROR, Verdict.FAILED), strict=True)
    )
    text = Tags(run_page.render_run(replace(
        page("plain"), result=replace(result, checks=checks)
    ))).text  # fmt: skip
    assert text.count(long) == 1
    folded, causes = group_findings(checks)
    terminal_lines = list(
        run_document.lines(replace(result, checks=folded, causes=causes, error=None), short=True)
    )
    assert f"    {long}" in terminal_lines
    assert sum("long)" in line for line in terminal_lines) == 1


def test_an_unmet_expectation_alone_is_not_shown_as_a_broken_guarantee() -> None:
    result = page().result
    unmet = CheckResult(checker="expectations", verdict=Verdict.FAILED, summary="0 of 1 met")
    kept = CheckResult(checker="durability", verdict=Verdict.PASSED, summary="98 lost: 98 permitted")
    broken = replace(kept, verdict=Verdict.FAILED)
    only_expected = replace(result, checks=(kept, unmet))
    both = replace(result, checks=(broken, unmet))
    remark = "An expectation of the scenario was not met"
    assert remark in run_page.render_run(replace(page(), result=only_expected))
    assert remark not in run_page.render_run(replace(page(), result=both))


def test_the_page_of_a_verification_shows_its_counts_gaps_and_findings() -> None:
    result = verification()
    headline = "; ".join((describe_passes(result.test_cases), *describe_problems(result.test_cases)))
    text = Tags(batch_report.render(replace(result, headline=headline, gaps=("a", "a gap")), None, ())).text
    for expected in (
        "✘ 1 failed",
        "✔ 1 passed",
        "failovers",
        "1 of 4 test cases passed; 1 broke its guarantee: plain",
        "1 ended in an error: plain",
        "1 was inconclusive: plain",
        "1 was not run: plain",
        "a gap",
        "Shrunk to 1 fault and 3 operations",
        "acked run shortest/plain",
        "acked run plain/failed/*.yaml",
    ):
        assert expected in text


def test_a_forged_result_cannot_suggest_running_a_file_outside_the_directories_of_its_batch() -> None:
    result = verification()
    findings = [
        replace(each, shortest=replace(each.shortest, file="../x.yaml"))
        for each in result.findings
        if each.shortest
    ]
    forged = replace(result, findings=tuple(findings), failed_scenarios_directory="..")
    assert findings and "acked run" not in Tags(batch_report.render(forged, None, ())).text


def test_results_of_one_test_case_on_several_backends_are_shown_side_by_side() -> None:
    outcome = verification()
    test_cases = tuple(
        replace(
            test_case,
            name=f"a-case-{kind}",
            title="a-case",
            state=TestCaseState.of(verdict),
            example=replace(
                test_case.example,
                backend=kind,
                verdict=verdict,
                directory=f"test_cases/{kind}",
            ),
        )
        for test_case, kind, verdict in zip(
            outcome.test_cases, ("sim", "ssh"), (Verdict.PASSED, Verdict.FAILED), strict=False
        )
    )
    text = batch_report.render(replace(outcome, test_cases=test_cases), info("plain"), {"test_cases/ssh"})
    (table,) = [part for part in text.split("<summary>") if part.startswith("Side by side")]
    shown = Tags(table.split("</table>")[0])
    places = [shown.text.index(word) for word in ("sim", "ssh", "a-case", "✔", "✘")]
    assert places == sorted(places)
    assert ("href", "test_cases/ssh/report.html") in shown.attributes
    assert "Side by side" not in batch_report.render(
        replace(outcome, test_cases=test_cases[:1]), info("plain"), {}
    )


def test_a_run_with_only_an_error_still_has_a_page() -> None:
    result = RunResult(name="x", verdict=Verdict.ERROR, mode="sync", seed=1, error="n1 did not start")
    bare = RunPage(
        result=result, scenario=None, info=None, contract=None, timeline=None, started_ns=None, commands=()
    )
    assert "n1 did not start" in run_page.render_run(bare)


def test_reports_are_written_from_a_directory(tmp_path: Path) -> None:
    formats.write(tmp_path / "results.json", page().result)
    assert run_page.write_run(Recording(tmp_path)) == tmp_path / "report.html"
    assert "FAILED" in (tmp_path / "report.html").read_text()
    assert b'<failure type="failed"' not in (tmp_path / "junit.xml").read_bytes()
    assert b"<skipped" in (tmp_path / "junit.xml").read_bytes()


def test_a_verification_links_the_pages_of_its_test_cases(tmp_path: Path) -> None:
    formats.write(tmp_path / "batch.json", verification())
    test_case = tmp_path / "test_cases" / "plain"
    test_case.mkdir(parents=True)
    batch_report.write(tmp_path)
    assert 'href="test_cases' not in (tmp_path / "report.html").read_text()
    (test_case / "report.html").write_text("")
    batch_report.write(tmp_path)
    assert 'href="test_cases/plain/report.html"' in (tmp_path / "report.html").read_text()


@pytest.mark.parametrize(
    "content,message",
    [
        (None, "cannot be read: No such file or directory"),
        (b"{", "damaged: Input data was truncated"),
        (b'{"name": 3}', "damaged: Expected `str`, got `int` - at `$.name`"),
    ],
)
def test_a_directory_without_results_is_named(tmp_path: Path, content: bytes | None, message: str) -> None:
    if content is not None:
        (tmp_path / "results.json").write_bytes(content)
    with pytest.raises(DamagedError) as caught:
        run_page.write_run(Recording(tmp_path))
    assert str(tmp_path) in str(caught.value)
    assert str(caught.value).endswith(message)


# JUnit


def junit_of(verdict: Verdict, *, skipped: str | None = None) -> str:
    result = replace(page(HOSTILE, verdict).result, skipped=skipped)
    return junit.of_run(summary.summarize(result, directory=None)).decode()


def test_junit_maps_each_verdict() -> None:
    cases = {
        Verdict.PASSED: None,
        Verdict.FAILED: ("failure", "failed"),
        Verdict.INCONCLUSIVE: ("failure", "inconclusive"),
        Verdict.ERROR: ("error", "error"),
    }
    for verdict, expected in cases.items():
        suite = ET.fromstring(junit_of(verdict))[0]
        (case,) = suite
        found = [(child.tag, child.get("type")) for child in case]
        assert found == ([expected] if expected else [("system-out", None)])
        assert suite.get("failures") == str(int(expected is not None and expected[0] == "failure"))
    skipped = ET.fromstring(junit_of(Verdict.INCONCLUSIVE, skipped="no disk"))[0][0][0]
    assert (skipped.tag, skipped.get("message")) == ("skipped", "no disk")


def test_junit_of_a_batch_has_a_case_for_each_test_case_and_fails_for_each_gap() -> None:
    root = ET.fromstring(junit.of_batch(replace(verification(HOSTILE), command="verify")))
    assert [(suite.get("name"), suite.get("tests"), suite.get("failures")) for suite in root] == [
        ("acked verify", "5", "3"),
        ("acked verify: gaps", "2", "2"),
    ]


def test_only_the_first_run_of_a_command_compiles_the_templates(monkeypatch: pytest.MonkeyPatch) -> None:
    with sharing.share():
        templates._engine.cache_clear()
        first = run_page.render_run(page("<b>\x1b"))
        templates._engine.cache_clear()
        monkeypatch.setattr(templates._engine(), "compile", None)
        assert run_page.render_run(page("<b>\x1b")) == first
