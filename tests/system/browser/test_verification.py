"""One simulated verification with every kind of outcome: its page in a browser, and its outputs for programs."""

import json
from pathlib import Path
from urllib.parse import unquote
from xml.etree import ElementTree as ET

import jsonschema
import msgspec
import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from harness.api.losses import Lag, Rpo
from harness.cli.catalog import RECORDS
from harness.cli.command_line import main
from harness.record.batch_result import BatchNotes, BatchResult, MeasuredValue, Omission, TestCaseState
from harness.record.summary import FirstAttempt
from harness.report import batch_report, junit
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS, usual
from harness.verdict import Verdict
from tests.support.command import acked

SCHEMAS = Path(__file__).parents[3] / "docs" / "schemas"
HOSTILE = "</td><img src=x onerror=alert(1)>\"'|\u202e\x1b[2J"
MODES = ("async", "semi_sync", "semi_sync_memory", "sync", "quorum", "hybrid")
LOSSES = ("lost_with_primary", "lost_with_power", "worst_loss")
HAS_RED = r"""[...document.querySelectorAll("main *")].some((element) => {
  const { color, background, borderColor, fill, stroke } = getComputedStyle(element);
  const colors = [color, background, borderColor, fill, stroke].join().matchAll(/\((\d+), (\d+), (\d+)/g);
  return [...colors].some(([, red, green, blue]) => red - green > 15 && Math.abs(green - blue) < 15);
})"""
COMMON = "mode: async\nbackend: sim\nworkload: {name: append, rate: 40}\n"
SCENARIOS = {
    "lossy": "guarantee: no acknowledged write is lost\nfaults: [{partition: {shape: primary-isolated}, at_s: 1}]",
    "doubtful": "time_limit_s: 1\nexpect: {failover: shown}",
}


def validate(name, output):
    jsonschema.validate(output, json.loads((SCHEMAS / f"{name}.json").read_text()))


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    home = tmp_path_factory.mktemp("verify")
    for name, text in SCENARIOS.items():
        (home / f"{name}.yaml").write_text(f"name: {name}\n{COMMON}{text}")
    options = ("--backend=sim", "--mode=async", "--mode=sync", "--scenario=none", "--time-limit=1")
    return Path(
        acked("verify", "lossy.yaml", "doubtful.yaml", *options, "--json", cwd=home, separate=True).json[
            "directory"
        ]
    )


@pytest.fixture
def result(directory):
    return msgspec.json.decode((directory / "batch.json").read_bytes(), type=BatchResult)


def test_the_first_screen_has_the_counts_and_the_finding_even_without_script(directory, result, visit):
    page = visit(directory / "report.html", java_script_enabled=False)
    banner = page.locator(".verdict")
    assert banner.locator("h3 > *").all_inner_texts() == [
        "FAILED",
        "✘ 1 failed",
        "? 2 inconclusive",
        "✔ 3 passed",
    ]
    assert page.get_by_text(result.findings[0].title).first.bounding_box()["y"] < 600
    page.get_by_text("All test cases", exact=True).first.click()
    assert page.locator("#list th[scope=row]:visible").count() == 6
    assert page.locator("#filter").is_hidden()
    page.locator(".attention.inconclusive > summary").click()
    page.locator(".attention").get_by_role("link", name="async-doubtful").first.click()
    page.wait_for_url("**/test_cases/async-doubtful/report.html")


def full_matrix(result):
    """Return the result with a passing test case for every scenario in every mode, and their trade-offs."""
    test_cases = tuple(
        replace(result.test_cases[-1], name=f"{mode}-{name}", row=name, column=mode)
        for name in usual(FAULT_SCENARIOS)
        for mode in MODES
    )
    scenarios = {name: (scenario.what, scenario.asks) for name, scenario in FAULT_SCENARIOS.items()}
    value = MeasuredValue(
        text="104 ms", detail="of 1,234 writes", number=0.104, test_case="sync-flush-pending"
    )
    safe = dict.fromkeys(("latency", "with_slow_replica", "with_dead_replica", "rto", *LOSSES), value)
    rpo = Rpo(operations=193, seconds=0.95, lag=Lag(seconds=1.25, isolated=True))
    losing = safe | dict.fromkeys(LOSSES, replace(value, text="193 lost", detail="of 1,234 writes", rpo=rpo))
    trade_offs = tuple(
        replace(
            result.comparison.trade_offs[-1],
            mode=mode,
            **losing if mode in ("async", "semi_sync_memory") else safe,
        )
        for mode in MODES
    )
    answer = replace(result.comparison.losses, fault_scenarios=scenarios)
    comparison = replace(result.comparison, losses=answer, trade_offs=trade_offs)
    return replace(result, test_cases=test_cases, comparison=comparison, notes=BatchNotes())


def test_the_first_two_answers_fit_the_first_screen_despite_many_violations(result, visit, audit, tmp_path):
    (finding,) = result.findings
    runs = (replace(finding.example, name=f"lossy-{number}") for number in range(9))
    result = replace(full_matrix(result), findings=tuple(replace(finding, example=run) for run in runs))
    (tmp_path / "page.html").write_text(batch_report.render(result, None, ()))
    page = visit(tmp_path / "page.html")
    assert page.locator("#matrix td.passed").count() >= 16 * 6
    assert (page.locator(".attention").count(), page.locator(".attention:visible").count()) == (9, 3)
    assert page.locator("#modes tbody tr").count() == len(MODES)
    for part in page.locator("#kept, #modes, .notes").all():
        expect(part).to_be_in_viewport(ratio=0.99)
    assert page.locator("details[open]").count() == 0
    audit(page)


def test_a_pass_opens_with_the_trade_off_and_shows_whole_descriptions(result, visit, audit, tmp_path):
    result = replace(full_matrix(result), findings=(), verdict=Verdict.PASSED)
    (tmp_path / "page.html").write_text(batch_report.render(result, None, ()))
    page = visit(tmp_path / "page.html")
    # A batch that crosses a minute has a longer date, with which the provenance takes two lines.
    page.locator(".provenance").first.evaluate("list => list.style.minHeight = '2lh'")
    for part in page.locator(".verdict, #modes, #chart").all():
        expect(part).to_be_in_viewport(ratio=0.99)
    assert page.locator("#chart rect").count() == 3 * len(MODES)
    page.get_by_text("Lost writes in each scenario").click()
    descriptions = page.locator("#matrix tbody .description")
    assert descriptions.count() >= 16
    assert descriptions.evaluate_all("cells => cells.every((cell) => cell.scrollWidth <= cell.clientWidth)")
    audit(page)


@pytest.mark.parametrize("forbidden", [False, True])
def test_a_loss_is_red_only_if_it_is_a_violation(forbidden, visit, tmp_path):
    options = (
        "--backend=sim",
        "--mode=async",
        "--scenario=primary-isolated",
        "--time-limit=1",
        "--no-shrink",
    )
    output = acked(
        "verify", *options, *["--expect-no-loss"] * forbidden, "--json", cwd=tmp_path, separate=True
    ).json
    run = output["test_cases"][0]["example"]
    assert run["lost"]
    for directory in ("", run["directory"]):
        page = visit(Path(output["directory"], directory, "report.html"))
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            assert page.evaluate(HAS_RED) == forbidden, (directory, scheme)


def test_test_cases_are_filtered_by_verdict_and_text(directory, visit, audit):
    page = visit(directory / "report.html")
    page.get_by_text("All test cases", exact=True).first.click()
    shown = page.locator("#list tbody tr:visible th > a")
    headings = page.locator("#list th[scope=rowgroup]:visible")
    expect(headings).to_have_count(2)
    page.get_by_label("Verdict").select_option("passed")
    expect(headings).to_have_count(2)
    expect(shown).to_have_text(["async-none", "sync-none", "sync-lossy"])
    page.get_by_label("Verdict").press("Tab")
    page.keyboard.type("WERE lost async")
    expect(shown).to_have_text(["async-none"])
    expect(headings).to_have_count(1)
    page.get_by_label("Verdict").select_option("")
    expect(shown).to_have_text(["async-none", "async-lossy"])
    expect(page.locator("output")).to_have_text("2 of 6 shown")
    audit(page)
    assert page.pdf().startswith(b"%PDF")


def test_the_batch_page_escapes_hostile_text_and_a_skipped_test_case_has_no_pass_mark(
    result, visit, tmp_path
):
    first = FirstAttempt(verdict=Verdict.ERROR, why=HOSTILE, directory=HOSTILE)
    test_case = replace(result.test_cases[-1], name=HOSTILE, headline=HOSTILE)
    run = replace(test_case.example, **dict.fromkeys(("name", "headline", "system"), HOSTILE))
    test_cases = (
        replace(test_case, state=TestCaseState.FLAKY, example=replace(run, first_attempt=first, flaky=True)),
        replace(
            test_case,
            name=f"{HOSTILE}2",
            state=TestCaseState.NOT_RUN,
            omission=Omission.SKIPPED,
            example=replace(run, verdict=Verdict.INCONCLUSIVE, skipped=HOSTILE),
        ),
    )
    result = replace(result, test_cases=test_cases, headline=HOSTILE)
    (tmp_path / "page.html").write_text(batch_report.render(result, None, {HOSTILE}))
    page = visit(tmp_path / "page.html")
    assert page.locator("img").count() == 0
    page.locator("details").evaluate_all("all => all.forEach((details) => details.open = true)")
    link = page.get_by_role("link", name="See the first attempt").first
    assert unquote(link.get_attribute("href")) == f"{HOSTILE}/report.html"
    assert ["✔" in text for text in page.locator("#list .badge").all_text_contents()] == [True, False]
    flaky = ET.fromstring(junit.of_batch(result)).find(".//flakyError").get("message")
    for text in (page.inner_text("main"), flaky, batch_report.summary(result).decode()):
        assert "\\u202e" in text and not {"\u202e", "\x1b"} & set(text)


def test_junit_and_markdown_report_the_finding(directory, result):
    assert (
        result.headline == "3 of 6 test cases passed; 1 test case failed an expectation: async-lossy; "
        "2 test cases were inconclusive: async-doubtful, sync-doubtful; "
        "all runs used simulated machines, not real processes"
    )
    lossy = result.test_cases[0].example
    assert lossy.headline.startswith(f"{lossy.lost} of {lossy.acknowledged} acknowledged writes were lost")
    for place in (directory, directory / "test_cases" / "async-lossy"):
        failure = ET.parse(place / "junit.xml").find(".//testcase[@name='async-lossy']/failure")
        assert failure.get("message").startswith(lossy.headline)
        assert lossy.headline in (place / "summary.md").read_text()


def test_a_check_that_did_not_apply_never_passes(directory, result):
    (check,) = (each for each in result.test_cases[-1].example.checks if each.checker == "truncation")
    assert (check.verdict, check.applies) == (None, False)
    assert "truncation: not applicable: no node" in (directory / "test_cases/sync-none/junit.xml").read_text()
    assert (
        "| truncation | \N{EN DASH} not applicable |"
        in (directory / "test_cases/sync-none/summary.md").read_text()
    )


def test_real_outputs_match_the_published_schemas(directory, tmp_path):
    run = directory / "test_cases" / "async-lossy"
    printed = json.loads(run.with_suffix(".stdout").read_text())
    validate("verify", json.loads((directory / "batch.json").read_text()))
    validate("run", printed)
    validate("run", acked("run", "--bogus", "--json", cwd=tmp_path, separate=True).json)
    for name, key, *args in (
        ("run", "runs", run.with_suffix(".yaml"), "--repeat=2"),
        ("check", "acknowledged", run),
    ):
        output = acked(name, *args, "--json", cwd=tmp_path, separate=True).json
        assert output[key]
        validate(name, output)
    with pytest.raises(jsonschema.ValidationError):
        validate("run", printed | {"lost": "many"})


@pytest.mark.parametrize("name", RECORDS)
def test_the_published_schemas_are_current(name, capsys):
    assert main(["list", "schemas", name]) == 0
    published = json.loads((SCHEMAS / f"{name}.json").read_text())
    assert json.loads(capsys.readouterr().out) == published, "run `make -C docs schemas`"
