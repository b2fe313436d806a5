"""JUnit XML, for continuous integration.

holds         a passed test case
violated      a failure of type `violated`, with the findings
inconclusive  a failure of type `inconclusive`, because it must not look like a pass
skipped       a skipped test case, with the reason
error         an error: the harness or a node failed
"""

import re
from collections.abc import Mapping, Sequence
from xml.etree import ElementTree as ET

from harness.record.result import RunResult
from harness.record.summary import RunSummary
from harness.report import summary_text
from harness.verdict import Verdict

_ILLEGAL = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def of_run(result: RunResult) -> bytes:
    """Return the report of one run: a suite with a single test case."""
    suite = ET.Element("testsuite", name="acked run")
    text = "\n".join(summary_text.lines(result))
    _case(suite, result, seconds=sum(result.seconds.values()), text=text)
    return _document([suite])


def of_verification(cells: Sequence[RunSummary], without_failover: Mapping[str, str] | None = None) -> bytes:
    """Return the report of a verification: one suite for the matrix, one for the textbook cases.

    A third suite lists the modes that are inconclusive because they saw no failover.
    """
    suites = []
    for name, wanted in (("matrix", True), ("textbook", False)):
        chosen = [cell for cell in cells if (cell.fault is not None) is wanted]
        if chosen:
            suite = ET.Element("testsuite", name=f"acked verify: {name}")
            for cell in chosen:
                _case(suite, cell, seconds=cell.seconds, text=_text(cell))
            suites.append(suite)
    if without_failover:
        suite = ET.Element("testsuite", name="acked verify: failovers")
        for mode, why in without_failover.items():
            case = ET.SubElement(suite, "testcase", classname=mode, name="failover", time="0.000")
            ET.SubElement(case, "failure", type="inconclusive", message=f"no failover counted; {_legal(why)}")
        suites.append(suite)
    return _document(suites)


def _text(cell: RunSummary) -> str:
    lines = [f"{check.checker}: {check.outcome}: {check.summary}" for check in cell.checks]
    return "\n".join([*lines, f"kept in {cell.folder}"])


def _case(suite: ET.Element, result: RunResult | RunSummary, *, seconds: float, text: str) -> None:
    names = {"classname": _legal(result.mode), "name": _legal(result.name)}
    case = ET.SubElement(suite, "testcase", {**names, "time": f"{seconds:.3f}"})
    if result.skipped:
        ET.SubElement(case, "skipped", message=_legal(result.skipped))
    elif result.verdict is Verdict.ERROR:
        error = ET.SubElement(case, "error", type="error", message=_legal(result.error or "error"))
        error.text = _legal(text)
    elif result.verdict is not Verdict.HOLDS:
        message = f"{result.acknowledged} acknowledged, {summary_text.losses(result)}"
        failure = ET.SubElement(case, "failure", type=str(result.verdict), message=message)
        failure.text = _legal(text)


def _document(suites: Sequence[ET.Element]) -> bytes:
    root = ET.Element("testsuites")
    for suite in suites:
        cases = suite.findall("testcase")
        suite.set("tests", str(len(cases)))
        for tag, name in (("failure", "failures"), ("error", "errors"), ("skipped", "skipped")):
            suite.set(name, str(sum(case.find(tag) is not None for case in cases)))
        root.append(suite)
    ET.indent(root)
    return bytes(ET.tostring(root, encoding="utf-8", xml_declaration=True)) + b"\n"


def _legal(text: str) -> str:
    """Replace the characters that XML 1.0 forbids."""
    return _ILLEGAL.sub("\ufffd", text)
