"""The history page in a browser: its links, its layout, and hostile text."""

import subprocess
import sys

import pytest
from playwright.sync_api import expect

from harness.api.losses import Rpo
from harness.api.run_state import RunState, Startup
from harness.batch.record.known_findings import KnownFinding
from harness.nightly import history_cache, history_page
from harness.nightly.plan import NightlyPlan
from harness.record import formats
from harness.record.batch_result import BatchResult
from harness.text import milliseconds
from harness.verdict import Verdict
from tests.support.command import acked
from tests.support.nightly_records import run, save

HOSTILE = "</script><img src=x onerror=alert(1)>\"'\u202e\x1b"
RPO = Rpo(seconds=0.4, operations=5)
BROKEN = "a-broken-scenario-with-a-long-name.postgresql.semi_sync_memory.vagrant"


@pytest.fixture(scope="module")
def real(tmp_path_factory):
    """The nightly run `good`, and then the nightly run `bad` with a planted bug."""
    home = tmp_path_factory.mktemp("real")
    (home / "plan.yaml").write_text("{budget: 1h, shrink: 0, seeds: {new: 0}, matrix: [scenarios: [s.yaml]]}")
    for code, (name, settings) in enumerate({"good": {}, "bad": {"bug": "ack-before-local-flush"}}.items()):
        scenario = {"name": "s", "mode": "quorum", "backend": "sim", "time_limit_s": 1, "settings": settings}
        (home / "s.yaml").write_text(str(scenario))
        argv = (sys.executable, "-m", "harness", "nightly", "plan.yaml", "--name", name)
        done = subprocess.run(argv, cwd=home, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
    return home / "nightly/index.html"


@pytest.fixture(scope="module")
def many(tmp_path_factory):
    """Forty nightly runs with hostile text. One test case fails in the newest three."""
    root = tmp_path_factory.mktemp("many")
    known = (KnownFinding(finding="old", issue="javascript:alert(1)", reason=HOSTILE),)
    for number in range(40):
        lost = 5 * (number >= 37)
        runs = (
            run(
                "lossy",
                mode=HOSTILE,
                acknowledged=9,
                looked_for=9,
                lost=lost,
                permitted=lost,
                rpo=RPO if lost else None,
            ),
            run(BROKEN, *[HOSTILE] * (number >= 37)),
            run("shaky", inconclusive_finding=number == 37),
            run("known", "old", state=RunState(startup=Startup(version=HOSTILE))),
            run("crashing", verdict=Verdict.ERROR, error=HOSTILE),
        )
        nightly_run = save(root, number, *runs, known=known, harness=HOSTILE, commit=HOSTILE)
        (nightly_run / "report.html").touch()
    nightly_run.rename(root / "javascript:alert(1)")
    plan = NightlyPlan(name=HOSTILE, budget_s=60, test_cases=())
    history_page.write(root, plan.name, history_cache.recall_all(root, plan), link_runs=True)
    return root / "index.html"


def test_the_page_leads_to_the_first_failing_run_without_javascript(visit, real):
    page = visit(real, java_script_enabled=False)
    expect(page.locator("#failing td a")).to_have_text(["good", "bad"])
    page.locator("#history").get_by_role("link", name="failed").click()
    expect(page.locator(".verdict")).to_contain_text("FAILED")
    page.go_back()
    page.locator("#history").get_by_role("link", name="passed").click()
    expect(page.locator(".verdict")).to_contain_text("PASSED")


@pytest.mark.parametrize("width", [360, 1280])
def test_the_newest_result_is_visible_without_scrolling(visit, many, width):
    newest = visit(many, width=width).locator("#history td .mark").first
    expect(newest).to_have_text("✘")
    expect(newest).to_be_in_viewport(ratio=1)


@pytest.fixture(scope="module")
def measured(tmp_path_factory):
    """Three simulated nightly runs, which measure the latency and the RPO of two modes."""
    home = tmp_path_factory.mktemp("measured")
    entry = "{scenarios: [latency, primary-destroyed], modes: [async, semi_sync], backend: [sim]}"
    (home / "plan.yaml").write_text(f"{{budget: 1h, seeds: {{new: 0}}, matrix: [{entry}]}}")
    for name, nodes in {"first": 3, "second": 3, "third": 4}.items():
        acked("nightly", "plan.yaml", "--name", name, f"--set=nodes={nodes}", cwd=home, separate=True, code=0)
    return home / "nightly"


@pytest.mark.long
@pytest.mark.parametrize("width", [390, 1280])
def test_the_plots_show_what_each_report_has_measured(visit, measured, width):
    page = visit(measured / "index.html", width=width, java_script_enabled=False)
    expect(page.locator("#plots h3")).to_have_text(["async", "semi_sync"])
    for trade_off in formats.read(measured / "third/batch.json", BatchResult).comparison.trade_offs:
        plot = page.get_by_role("img", name=f"Median latency of {trade_off.mode} in 3 nightly runs")
        expect(plot.locator("circle").last).to_contain_text(milliseconds(trade_off.latency.number))
        expect(plot.locator(".changed")).to_have_text(["third: The number of nodes changed from 3 to 4."])
    expect(page.get_by_role("img", name="RPO of semi_sync").locator("circle")).to_contain_text([": 0 s"] * 3)
    for point in page.locator("#plots circle").all():
        assert 0 < point.bounding_box()["x"] < width


def test_a_higher_rpo_is_drawn_higher_and_a_later_run_further_right(visit, many):
    points = visit(many).locator("#plots circle")
    expect(points).to_have_count(40)
    oldest = points.first.bounding_box()
    newest = points.last.bounding_box()
    assert newest["x"] > oldest["x"]
    assert newest["y"] < oldest["y"]


@pytest.mark.long
def test_the_first_screen_of_a_report_has_the_changes_and_the_verdict(visit, audit, measured):
    audit(visit(measured / "index.html"))
    page = visit(measured / "third/report.html", width=390)
    expect(page.locator("#changes li").first).to_have_text("The number of nodes changed from 3 to 4.")
    expect(page.locator("#changes li").first).to_be_in_viewport(ratio=1)
    expect(page.locator(".verdict").first).to_be_in_viewport()


def test_the_page_fits_on_paper(visit, many):
    page = visit(many, width=720)
    page.emulate_media(media="print")
    assert page.evaluate("document.documentElement.scrollWidth") <= 720
    expect(page.locator("#history thead th:visible")).to_have_count(15)
    expect(page.get_by_text("only the newest 14 runs")).to_be_visible()


def test_the_page_is_accessible_and_shows_hostile_text_as_text(visit, audit, many):
    page = visit(many)
    expect(page.locator("img, script, a[href^='javascript:']")).to_have_count(0)
    expect(page.locator("#failing")).to_contain_text("onerror=alert(1)>\"'\\u202e\\x1b")
    assert "\u202e" not in page.content()
    audit(page)
