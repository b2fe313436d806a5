"""JUnit XML, for continuous integration. A run is a test case, and the message of a failure is the finding.

holds         a passed test case, with the checks as its output
flaky         a passed test case with a `flakyFailure` or `flakyError`, as Maven Surefire writes them
violated      a failure of type `violated`
inconclusive  a failure of type `inconclusive`, because it must not look like a pass
skipped       a skipped test case, with the reason
error         an error: the harness or a node failed
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from xml.etree import ElementTree as ET

from harness.record.summary import HistorySummary, RunSummary, VerifyResult
from harness.report import overview, summary_text
from harness.text import brief, escaped
from harness.verdict import Verdict

FILE = "junit.xml"

_NOT_XML = re.compile("[\ufffe\uffff]")


def of_run(run: RunSummary) -> bytes:
    """Return the report of one run."""
    return document({"acked run": [case(run)]})


def of_history(checked: HistorySummary) -> bytes:
    """Return the report of `acked check` on a history."""
    return document({"acked check": [_judged(checked, "history", checked.file, None)]})


def of_verification(result: VerifyResult) -> bytes:
    """Return the report of a verification, with a test case for everything that its verdict depends on."""
    open_modes = result.without_failover if result.expect_no_loss else {}
    return document(
        {
            "acked verify: matrix": [case(cell) for cell in result.cells if cell.fault is not None],
            "acked verify: cases": [case(cell) for cell in result.cells if cell.fault is None],
            "acked verify: failovers": [
                without_run(mode, "failover", f"no failover counted; {why}", fails=True)
                for mode, why in open_modes.items()
            ],
            "acked verify: not run": [
                without_run("not run", name, "the verification was interrupted") for name in result.not_run
            ],
        }
    )


def case(run: RunSummary, *, classname: str = "", name: str = "", skipped: str | None = None) -> ET.Element:
    """Return the test case of a run. `skipped` is a reason to skip it whatever its verdict."""
    element = _judged(run, classname or run.mode, name or run.name, skipped or run.skipped)
    if run.flaky and (first := run.first_try):
        tag = "flakyError" if first.verdict is Verdict.ERROR else "flakyFailure"
        element.insert(0, _element(tag, type=first.verdict, message=summary_text.first_try(first)))
    return element


def without_run(classname: str, name: str, why: str, *, fails: bool = False) -> ET.Element:
    """Return a test case that has no run. It is skipped, or else `fails` as inconclusive."""
    element = _element("testcase", classname=classname, name=name, time="0.000")
    element.append(
        _element("failure", type=Verdict.INCONCLUSIVE, message=why)
        if fails
        else _element("skipped", message=why)
    )
    return element


def document(suites: Mapping[str, Sequence[ET.Element]]) -> bytes:
    """Return a file with these suites of test cases. Empty suites are left out."""
    root = _element("testsuites", **_totals([each for cases in suites.values() for each in cases]))
    for name, cases in suites.items():
        if cases:
            root.append(suite := _element("testsuite", name=name, **_totals(cases)))
            suite.extend(cases)
    ET.indent(root)
    return bytes(ET.tostring(root, encoding="utf-8", xml_declaration=True)) + b"\n"


def _judged(
    result: RunSummary | HistorySummary, classname: str, name: str, skipped: str | None
) -> ET.Element:
    element = _element("testcase", classname=classname, name=name, time=f"{result.seconds:.3f}")
    if skipped:
        child = _element("skipped", message=skipped)
    elif result.verdict is Verdict.HOLDS:
        child = _element("system-out")
    else:
        tag = "error" if result.verdict is Verdict.ERROR else "failure"
        child = _element(tag, type=result.verdict, message=overview.finding(result))
    child.text = "\n".join(map(_legal, _details(result)))
    element.append(child)
    return element


def _details(result: RunSummary | HistorySummary) -> Iterator[str]:
    """Yield the body of a test case. It repeats the finding, because GitLab does not show the message."""
    yield overview.finding(result)
    for cause in result.causes:
        yield ""
        yield f"{brief(cause.title)} [{cause.key}]"
        yield from (f"  {line}" for line in overview.story(cause))
    yield ""
    yield from (f"{check.checker}: {check.outcome}: {check.reason}" for check in result.checks)
    if isinstance(result, RunSummary):
        yield from (f"warning: {warning}" for warning in result.warnings)
        yield from (result.error or "").splitlines()
        if result.folder:
            yield f"kept in {result.folder}"
    else:
        yield from result.notes


def _totals(cases: Sequence[ET.Element]) -> dict[str, str]:
    tags = {"failures": "failure", "errors": "error", "skipped": "skipped"}
    return {
        "tests": str(len(cases)),
        **{name: str(sum(each.find(tag) is not None for each in cases)) for name, tag in tags.items()},
        "time": f"{sum(float(each.attrib['time']) for each in cases):.3f}",
    }


def _element(tag: str, /, **attributes: str) -> ET.Element:
    return ET.Element(tag, {name: _legal(value) for name, value in attributes.items()})


def _legal(text: str) -> str:
    return _NOT_XML.sub("\ufffd", escaped(text))
