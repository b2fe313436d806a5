"""The timeline in Chromium: zoomed, panned, filtered, inspected and printed."""

import json
import re
import subprocess
import sys
from itertools import pairwise

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from harness.api import Evidence
from harness.api.injection import Injection
from harness.history.history import History, Origin
from harness.history.operation import Operation, Outcome
from harness.record.result import RootCause, RunResult
from harness.report import run_document, run_page
from harness.report.timeline import operations
from harness.verdict import Verdict
from tests.support.timelines import timeline_of

S, MS = 10**9, 10**6
HOSTILE = "</script><img src=x>\u202e"
SCENARIO = """
name: shortest-log
mode: semi_sync
backend: sim
settings: {bug: promote-the-shortest-log}
workload: {name: append, rate: 60, deletes: false}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1.5, for_s: 2}
  - {kill: {}, target: primary, at_s: 3, for_s: 2}
"""
RED_PIXELS = """canvas => canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height).data
  .filter((red, i, all) => i % 4 == 0 && red > 190 && all[i + 1] < 60 && all[i + 3] > 200).length"""


def failed(*arguments):
    done = subprocess.run([sys.executable, "-m", "harness", *arguments], capture_output=True, check=False)
    assert done.returncode == 1, done


@pytest.fixture(scope="module")
def report(tmp_path_factory):
    directory = tmp_path_factory.mktemp("timeline")
    (directory / "scenario.yaml").write_text(SCENARIO)
    failed("run", directory / "scenario.yaml", "--directory", directory / "run")
    return directory / "run" / "report.html"


@pytest.fixture
def live(visit):
    def live(path, **options):
        page = visit(path, **options)
        page.locator(".tl-live").evaluate("section => section.scrollIntoView()")
        return page

    return live


def write_page(directory, history, causes=(), injections=()):
    """Write the page of a run with these operations."""
    page = run_document.RunPage(
        result=RunResult(name="r", verdict=Verdict.PASSED, mode="async", seed=0),
        scenario=None, info=None, contract=None, started_ns=None, commands=(),
        timeline=timeline_of(history, causes, injections),
    )  # fmt: skip
    (directory / "page.html").write_text(run_page.render_run(page))


def period(page):
    """Wait for the next picture, and return its start and its length in seconds."""
    page.evaluate("new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))")
    start, end = map(float, re.findall(r"[\d.]+", page.text_content(".tl-period")))
    return start, end - start


def near(*values):
    return pytest.approx(values, abs=0.03)


def spot(page, share, selector=".tl-rates"):
    box = page.locator(selector).bounding_box()
    return box["x"] + share * box["width"], box["y"] + box["height"] / 2


def drag(page, *shares):
    for share, button in zip(shares, (page.mouse.down, page.mouse.up), strict=True):
        page.mouse.move(*spot(page, share))
        button()


def test_the_timeline_shows_roles_faults_and_lag(report, live):
    page = live(report)
    lanes = ("primary · epoch.*down \\(kill\\)", "replica.*deleted \\d+ entries", "isolated.*primary")
    expect(page.locator(".tl-node")).to_have_text([re.compile(each, re.DOTALL) for each in lanes])
    expect(page.locator(".tl-fault")).to_contain_text(["partition n3", "kill n1"])
    lost = json.loads(report.with_name("results.json").read_text())["lost"]
    expect(page.locator(".tl-count-violation")).to_have_text(str(lost))
    for selector in (".tl-row .tl-behind", ".tl-lag canvas", ".tl-overview .tl-violation"):
        expect(page.locator(selector).last).to_be_visible()
    expect(page.locator(".tl-latency .tl-rules")).to_contain_text("10 ms100 ms")
    expect(page.locator(".tl-unavailable")).to_be_hidden()
    assert "UTC" not in page.text_content("#timeline")
    pins = [pin.bounding_box()["x"] for pin in page.locator(".tl-pin").all()]
    assert min(right - left for left, right in pairwise(pins)) >= 18


def test_without_javascript_the_timeline_is_one_sentence(report, visit):
    text = visit(report, java_script_enabled=False).inner_text("#timeline")
    assert re.split(r"\n+", text) == ["Timeline", "The timeline needs a current browser with JavaScript."]


def test_the_mouse_zooms_pans_and_hovers(report, live):
    page = live(report)
    start, span = period(page)
    page.mouse.move(*spot(page, 0.4))
    expect(page.locator(".tl-tip")).to_contain_text(
        re.compile("and lost.*median.*isolated.*lag.*partition n3")
    )
    drag(page, 0.25, 0.75)
    assert period(page) == near(start + span / 4, span / 2)
    page.keyboard.down("Shift")
    drag(page, 0.5, 0.3)
    page.keyboard.up("Shift")
    assert period(page) == near(start + 0.35 * span, span / 2)
    page.mouse.click(*spot(page, 0.3, ".tl-overview"))
    assert period(page) == near(start + 0.05 * span, span / 2)
    page.mouse.dblclick(*spot(page, 0.5))
    assert period(page) == (start, span)
    whole = page.text_content(".tl-period")
    page.keyboard.down("Control")
    page.mouse.wheel(0, -100)
    expect(page.locator(".tl-period")).not_to_have_text(whole)


def test_the_keyboard_zooms_pans_filters_and_finds_a_lost_write(report, live, audit):
    page = live(report)
    start, span = period(page)
    for key in ("+", "ArrowRight"):
        page.press(".tl-stage", key)
    assert period(page) == near(start + 0.35 * span, span / 2)
    page.get_by_role("button", name="All").press("Enter")
    assert period(page) == (start, span)
    page.press("[value=ok]", "Space")
    page.press(".tl-stage", "n")
    lost_write = re.compile(r"#\d+append list-\d+ \d+outcomeacknowledged and lost.*on n1")
    expect(page.locator(".tl-tip")).to_contain_text(lost_write)
    point = spot(page, 0.5, ".tl-ring")
    page.keyboard.press("Escape")
    expect(page.locator(".tl-tip")).to_be_empty()
    page.mouse.move(*point)
    expect(page.locator(".tl-tip")).to_contain_text(lost_write)
    page.keyboard.press("n")
    audit(page)


def test_fingers_pinch_pan_and_tap(report, live):
    page = live(report, width=360, has_touch=True)
    session, (start, span) = page.context.new_cdp_session(page), period(page)
    page.tap(".tl-rates")
    expect(page.locator(".tl-tip")).to_contain_text("down (kill)")
    expect(page.locator(".tl-tip")).to_be_in_viewport(ratio=1)
    for before, after, share in (((0.3, 0.7), (0.1, 0.9), 0.25), ((0.7,), (0.3,), 0.45)):
        for kind, shares in (("touchStart", before), ("touchMove", after), ("touchEnd", ())):
            fingers = [dict(zip("xy", spot(page, each), strict=True)) for each in shares]
            session.send("Input.dispatchTouchEvent", {"type": kind, "touchPoints": fingers})
        assert period(page) == near(start + share * span, span / 2)


def test_an_explanation_step_zooms_the_timeline_and_the_view_can_be_filtered_and_printed(report, live):
    page = live(report, color_scheme="dark")
    _, whole = period(page)
    link = page.locator(".decisive [data-at-ns]").first
    link.click()
    start, span = period(page)
    assert (start + span / 2, span) == near(int(link.get_attribute("data-at-ns")) / S, whole / 5)
    expect(page.locator(".tl-tip")).to_contain_text("n3 PRIMARY")
    assert b"/FontDescriptor" in page.pdf(format="A4"), "the printed pages are blank"
    assert period(page) == (start, span)
    page.press(".tl-stage", "0")
    page.emulate_media(media="print")
    expect(page.get_by_label("Zoom in")).to_be_hidden()
    for name, has_lost in (("append", True), ("get", False)):
        page.select_option(".tl-names", name)
        period(page)
        for chart in ("rates", "latency"):
            assert bool(page.locator(f".tl-{chart} canvas").evaluate(RED_PIXELS)) is has_lost


def test_tooltips_count_exactly_and_a_pasted_log_line_jumps_to_its_time(tmp_path, live, monkeypatch):
    monkeypatch.setattr(operations, "MOST_SINGLES", 100)
    history = History.of(
        Operation(
            id=n, process=0, f="get" if n % 4 else "put", outcome=Outcome.OK,
            call_ns=S + n * MS - (1 if n % 4 else 100) * MS, return_ns=S + n * MS,
        )
        for n in range(8000)
    )  # fmt: skip
    write_page(tmp_path, replace(history, origin=Origin(utc="2030-01-31T23:59:57.123Z", monotonic_ns=0)))
    page = live(tmp_path / "page.html", timezone_id="Asia/Kolkata")
    expect(page.locator(".tl-count-ok")).to_have_text("8,000")
    expect(page.locator(".tl-ticks").last).to_contain_text("4 s00:00:01.123")
    page.select_option(".tl-names", "put")
    expect(page.locator(".tl-count-ok")).to_have_text("2,000")
    page.select_option(".tl-names", index=0)
    page.select_option(".tl-zones", "local")
    page.fill(".tl-goto", "2030-02-01 05:30:02,124 [71] LOG: promoted")
    page.keyboard.press("Enter")
    expect(page.locator(".tl-tip")).to_contain_text("5.001 s 2030-02-01 05:30:02.124 local")
    expect(page.locator(".tl-tip")).to_contain_text(
        "in 10 ms10 acknowledgedlatencymedian 1 ms, slowest 100 ms"
    )


def test_the_timeline_escapes_hostile_text(tmp_path, live):
    added = Operation(id=0, process=0, f="add", args=(HOSTILE,), call_ns=0, return_ns=S, outcome=Outcome.OK)
    fault = Injection(
        id=0,
        fault=HOSTILE,
        targets=(HOSTILE,),
        from_ns=S,
        until_ns=2 * S,
        injected=(Evidence(what="", shown=True),),
    )
    lost = RootCause(verdict=Verdict.FAILED, checker="", key="", title="", lost="0")
    write_page(tmp_path, History.of([added]), [lost], [fault])
    page, shown = live(tmp_path / "page.html"), HOSTILE.replace("\u202e", "\\u202e")
    expect(page.locator(".tl-fault .tl-name")).to_have_text([shown])
    page.press(".tl-stage", "n")
    expect(page.locator(".tl-tip")).to_contain_text(f'add "{shown}"')
    expect(page.locator(".tl-count-violation")).to_have_text("1")
    assert "\u202e" not in page.content()
    assert page.locator("img").count() == 0


@pytest.mark.parametrize("writes", [100, 50_000])
def test_only_the_losses_that_are_violations_are_red(tmp_path, live, writes):
    history = History.of(
        Operation(id=n, process=0, f="add", call_ns=n * S, return_ns=(n + 1) * S, outcome=Outcome.OK)
        for n in range(writes)
    )
    permitted = RootCause(verdict=Verdict.PASSED, checker="", key="", title="", lost=f"0-{writes // 4}")
    forbidden = RootCause(verdict=Verdict.FAILED, checker="", key="", title="", lost=str(writes // 2))
    write_page(tmp_path, history, [forbidden, permitted], [])
    page = live(tmp_path / "page.html")
    red_charts = """count => count === [...document.querySelectorAll(".tl-plot canvas")].filter((canvas) =>
        canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height).data
            .some((red, i, data) => i % 4 === 0 && data[i + 3] > 99 && red > data[i + 1] + 99)).length"""
    page.wait_for_function(red_charts, arg=2)
    page.uncheck("[value=violation]")
    page.wait_for_function(red_charts, arg=0)
    expect(page.locator(".tl-count-lost")).to_have_text(f"{writes // 4 + 1:,}")


def counts(page):
    return page.locator(".tl-count").all_inner_texts()


def test_the_charts_keep_the_filter_after_the_back_button(report, live, tmp_path):
    page = live(report)
    unfiltered = counts(page)
    page.uncheck("[value=ok]")
    page.get_by_label("Operation", exact=True).select_option("append")
    expect(page.locator(".tl-count-ok")).to_have_text("0")
    filtered = counts(page)
    assert filtered != unfiltered
    (tmp_path / "other.html").write_text("<!doctype html><title>other</title>")
    page.goto((tmp_path / "other.html").as_uri())
    page.go_back()
    expect(page.locator("[value=ok]")).not_to_be_checked()
    expect(page.locator(".tl-count")).to_have_text(filtered)


def test_every_lost_write_is_named_and_its_key_can_be_found(report, live, audit):
    page = live(report)
    lost = json.loads((report.parent / "results.json").read_text())["lost"]
    page.get_by_role("link", name="lost writes").click()
    writes = page.locator("#lost-writes tbody tr:visible")
    expect(writes).to_have_count(lost)
    assert lost > 10
    call = writes.last.locator("code").inner_text()
    writes.last.get_by_role("link").click()
    expect(page.locator(".tl-tip")).to_contain_text(call)
    page.uncheck("[value=ok]")
    key = call.split()[1]
    finder = page.get_by_label("Find a key")
    finder.fill(key)
    finder.press("Shift+Enter")
    expect(page.locator(".tl-tip")).to_contain_text(f" {key} ")
    place, count = page.locator(".tl-found").inner_text().split(" of ")
    assert place == count
    finder.press("Enter")
    expect(page.locator(".tl-found")).to_have_text(f"1 of {count}")
    finder.fill("constructor")
    finder.press("Enter")
    assert "No operation" in finder.evaluate("field => field.validationMessage")
    audit(page)
