"""What an entry of the file of known findings accepts, in each command."""

import json
import re

import pytest
from msgspec.structs import replace

from harness.api.checker import Uncertainty
from harness.api.run_state import RunState, Startup
from harness.batch.conclude import absent_findings
from harness.batch.conclude.conclusion import conclude
from harness.batch.record import known_findings
from harness.cli import batch_output
from harness.cli.display import Display
from harness.errors import UsageError
from harness.record.result import LogQuote, Resemblance, RootCause
from harness.report import batch_document, batch_report, junit
from harness.verdict import Verdict
from tests.support.command import acked
from tests.support.nightly_records import nightly_run, past, run

NAME = "21d-etcd-log-trusted-after-a-failed-flush"
QUOTE = LogQuote(node="n1", at_ns=1, text="<b>EIO", place="logs/n1/log:1")
ISSUE = Resemblance(
    known_issue=NAME, cause="The log has a gap.", fix="Reboot it.", loses=True, evidence=QUOTE
)

STALE = RootCause(verdict=Verdict.FAILED, checker="recency", key="recency/stale", title="a read was stale")
LOSS = replace(STALE, key="durability/lost", title="a write was lost", lost_write=1)
TIMEOUT = replace(
    STALE, verdict=Verdict.INCONCLUSIVE, key="inconclusive/slow", uncertainty=Uncertainty.TIMEOUT
)
UNTESTED = replace(TIMEOUT, key="inconclusive/untested", uncertainty=Uncertainty.UNTESTED)
ERROR = replace(STALE, verdict=Verdict.ERROR, key="error/recency")

BY_ISSUE = f"known_issue: {NAME}"
BY_NAME = "test_cases: a, until: 9999-01-01, issue: DB-1"


def recognized(cause):
    return replace(cause, resembles=ISSUE)


def run_with(*causes, seed=1):
    entry = run("a", verdict=causes[0].verdict, seed=seed, backend="sim")
    return replace(entry, summary=replace(entry.summary, causes=causes))


def load(directory, fields):
    path = directory / "known.yaml"
    path.write_text(f"known:\n  - {{{fields}, reason: later}}")
    return known_findings.load(path)


@pytest.mark.parametrize(
    ("fields", "causes", "verdict"),
    [
        (BY_ISSUE, [recognized(STALE), UNTESTED], "passed"),
        (BY_ISSUE, [recognized(TIMEOUT)], "passed"),
        (BY_ISSUE, [recognized(LOSS)], "failed"),
        (BY_ISSUE, [recognized(STALE), STALE], "failed"),
        (BY_ISSUE, [recognized(STALE), TIMEOUT], "inconclusive"),
        (BY_ISSUE, [recognized(STALE), ERROR], "error"),
        (BY_ISSUE, [UNTESTED], "inconclusive"),
        (f"{BY_ISSUE}, loses: true", [recognized(LOSS), recognized(STALE)], "passed"),
        (f"{BY_ISSUE}, loses: true", [LOSS, recognized(STALE)], "failed"),
        (f"{BY_ISSUE}, test_cases: '*.db.*'", [recognized(STALE)], "passed"),
        (f"{BY_ISSUE}, test_cases: '*.other.*'", [recognized(STALE)], "failed"),
        ("known_issue: 13b-mariadb-relay-log-purged", [recognized(STALE)], "failed"),
        (BY_NAME, [STALE, TIMEOUT, UNTESTED], "passed"),
        (BY_NAME, [LOSS], "failed"),
        (BY_NAME, [TIMEOUT], "inconclusive"),
        (BY_NAME, [UNTESTED], "inconclusive"),
        (BY_NAME, [STALE, ERROR], "error"),
        (f"{BY_NAME}, loses: true", [LOSS, STALE], "passed"),
        ("test_cases: b, until: 9999-01-01, issue: DB-1", [STALE], "failed"),
    ],
)
def test_an_entry_accepts_one_bug_and_nothing_else(tmp_path, fields, causes, verdict):
    batch = nightly_run("1", run_with(*causes), known=load(tmp_path, fields))
    assert conclude(batch, past()).verdict == verdict
    assert conclude(batch).verdict == verdict


def test_an_expired_entry_accepts_nothing_and_is_named(tmp_path):
    known = load(tmp_path, "test_cases: a, until: 2020-01-31, issue: DB-1")
    result = conclude(nightly_run("1", run_with(STALE), known=known), past())
    assert result.verdict is Verdict.FAILED
    assert re.search("DB-1 has expired.*2020-01-31", result.notes.warnings[0])


def test_an_unrecognized_seed_stays_open_beside_a_recognized_one_with_its_key(tmp_path):
    known = load(tmp_path, BY_ISSUE)
    first = nightly_run("1", run_with(recognized(STALE)), run_with(STALE, seed=7), known=known)
    second = nightly_run("2", run_with(recognized(STALE)), known=known)
    assert conclude(second, past(first)).gaps[0].startswith("seed 7 of a failed earlier")


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ("test_cases: a, issue: X", "needs a last day"),
        ("test_cases: [a, 'b?'], until: 9999-01-01, issue: X", "has a wildcard"),
        ("test_cases: a, until: 2027-02-30, issue: X", "YYYY-MM-DD"),
        ("until: 9999-01-01, issue: X", "`known_issue` or `test_cases`"),
        ("finding: /, issue: X", "not a key"),
        ("finding: [a/b, 'c/*'], issue: X", "has a wildcard"),
        ("finding: [], issue: X", "finding"),
        ("finding: error/run, issue: X", "cannot be accepted"),
        (f"known_issue: {NAME[:-1]}", NAME),
        (f"{BY_ISSUE}, finding: durability", "remove one of them"),
    ],
)
def test_an_invalid_entry_is_refused_with_its_line(tmp_path, fields, message):
    with pytest.raises(UsageError, match=f"known.yaml:2.*{message}"):
        load(tmp_path, fields)


def test_all_reports_give_the_cause_the_fix_and_one_entry_for_several_keys(capsys):
    batch = nightly_run("1", run_with(recognized(STALE)), run_with(recognized(LOSS), seed=2))
    result = conclude(batch, past())
    batch_output.show(result, Display(stderr=False), verbose=False)
    terminal = capsys.readouterr().out
    page = batch_report.render(result, None, ())
    assert terminal.count(ISSUE.cause) == 1 and "<b>EIO" not in page
    assert ISSUE.fix in junit.of_batch(result).decode()
    summary = batch_report.summary(result).decode()
    for report in (terminal, page, summary):
        assert ISSUE.cause in report and ISSUE.fix in report
    assert batch_document.ENTRIES_FILE in terminal
    for report in ("\n".join(batch_document.entries_file(result)), page, summary):
        assert report.count(f"- {{known_issue: {NAME}, loses: true") == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "verify --backend sim --mode async --scenario primary-destroyed --expect-no-loss",
        pytest.param(
            "fuzz --bug ack-before-replica-flush --seed 1 --seeds 10 --no-shrink", marks=pytest.mark.long
        ),
    ],
)
def test_the_offered_entries_can_be_copied_and_the_findings_stay_visible(tmp_path, command):
    failed = acked(*command.split(), cwd=tmp_path, code=1)
    assert "Acked recognizes no known issue" in failed.out
    entries = (tmp_path / re.search(r"\S+/to-accept.yaml", failed.out)[0]).read_text()
    (tmp_path / "known.yaml").write_text(entries)
    accepted = acked(*command.split(), "--known=known.yaml", "--json", cwd=tmp_path, code=0)
    assert "known findings" in json.loads(accepted.out)["headline"]
    assert "had only known findings" in accepted.err.splitlines()[-1]
    assert "FAILED" not in accepted.err
    if "--expect-no-loss" in command:
        (tmp_path / "known.yaml").write_text(entries.replace("loses: true, ", ""))
        acked(*command.split(), "--known=known.yaml", cwd=tmp_path, code=1)


@pytest.mark.slow
def test_verify_names_the_entries_that_matched_nothing(tmp_path):
    (tmp_path / "known.yaml").write_text(
        "known:\n"
        "  - {finding: recency, test_cases: 'none.*', issue: DB-1, reason: later}\n"
        "  - {finding: recency, test_cases: other, issue: DB-2, reason: later}\n"
    )
    command = "verify --backend sim --mode async --scenario none --set workload.rate=10 --known known.yaml"
    output = acked(*command.split(), cwd=tmp_path, code=0).out
    assert "- recency (DB-1) matched no finding.\n- recency (DB-2) was not tested." in output


def test_an_entry_that_matched_is_not_listed_as_absent(tmp_path):
    batch = nightly_run("1", run_with(STALE), known=load(tmp_path, BY_NAME))
    result = conclude(batch)
    assert absent_findings.TITLE not in [section.title for section in result.notes.sections]


def named(name, *causes):
    entry = run(name, verdict=causes[0].verdict, backend="sim")
    return replace(entry, summary=replace(entry.summary, causes=causes))


def offered(directory, *runs):
    """Return the entries that a batch suggests, and what they become when they are saved and read."""
    entries = conclude(nightly_run("1", *runs)).entries_to_accept
    path = directory / "known.yaml"
    path.write_text("known:\n" + "".join(f"  - {entry}\n" for entry in entries))
    return entries, [replace(entry, expired=False) for entry in known_findings.load(path)]


def loss(shape):
    return replace(
        LOSS, checker="durability", clause="forbidden-loss", key=f"durability/forbidden-loss/{shape}"
    )


def crash(error):
    return replace(STALE, checker="servers", clause="crash", key=f"servers/crash/panic/{error}")


@pytest.mark.parametrize(
    ("later", "verdict"),
    [(loss("pause"), "passed"), (TIMEOUT, "passed"), (crash("bad-page"), "failed"), (STALE, "failed")],
)
def test_one_cause_has_one_entry_that_accepts_no_other_error(tmp_path, later, verdict):
    runs = (named("a", loss("kill"), TIMEOUT), named("b", loss("power-cut")))
    entries, known = offered(tmp_path, *runs)
    assert len(entries) == 1
    assert conclude(nightly_run("2", *runs, named("b", later), known=known)).verdict == verdict


def test_different_errors_have_different_entries(tmp_path):
    runs = (named("a", crash("bad-page")), named("b", crash("bad-page")), named("c", crash("no-snapshot")))
    entries, known = offered(tmp_path, *runs)
    assert len(entries) == 2 and not any(entry.until for entry in known)
    assert conclude(nightly_run("2", *runs, known=known)).verdict == "passed"
    assert conclude(nightly_run("2", named("a", crash("no-snapshot")), known=known)).verdict == "failed"


def test_only_a_test_case_that_was_left_untested_is_accepted_as_a_whole(tmp_path):
    runs = (named("a", STALE, UNTESTED), named("b", STALE), named("c", recognized(STALE), LOSS, UNTESTED))
    _, known = offered(tmp_path, *runs)
    assert [entry.test_cases[0][0] for entry in known if not (entry.finding or entry.known_issue)] == ["a"]
    assert conclude(nightly_run("2", *runs, known=known)).verdict == "passed"


@pytest.mark.parametrize(("version", "is_offered"), [("3.0.2", True), ("3.0.3", False)])
def test_the_other_issues_of_the_release_are_comments(tmp_path, version, is_offered):
    name = "08h-postgresql-patroni-healed-partition"
    entry = run_with(STALE)
    summary = replace(entry.summary, system="patroni", state=RunState(startup=Startup(version=version)))
    result = conclude(nightly_run("1", replace(entry, summary=summary)))
    offered_text = "\n".join(batch_document.entries_file(result))
    path = tmp_path / "known.yaml"
    path.write_text(offered_text)
    assert [entry.known_issue for entry in known_findings.load(path)] == [""]
    path.write_text(offered_text.replace("# - ", "- "))
    known = known_findings.load(path)
    assert [entry.known_issue for entry in known[1:]] == [name] * is_offered


@pytest.mark.parametrize(("version", "state"), [("3.0.2", "may still occur"), ("3.0.3", "no longer occurs")])
def test_an_issue_that_was_accepted_in_advance_is_obsolete_only_with_its_fix(tmp_path, version, state):
    known = load(tmp_path, "known_issue: 08h-postgresql-patroni-healed-partition")
    entry = run("a")
    summary = replace(entry.summary, system="patroni", state=RunState(startup=Startup(version=version)))
    batch = nightly_run("1", replace(entry, summary=summary), known=known)
    assert conclude(batch, past()).known[0].state == state
    assert ("another seed" in absent_findings.section(batch).lines[0]) is (version == "3.0.2")
