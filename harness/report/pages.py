"""Renders the HTML templates of all report pages.

A page is self-contained and makes no network requests. The template engine escapes all text that comes from a
system, a scenario or a history. A template lists its script files in `scripts`, and the content security policy
allows only those scripts, identified by their hashes.
"""

import base64
import functools
import hashlib
import re
from collections.abc import Mapping, Sequence
from importlib import resources

import jinja2
from jinja2.bccache import Bucket
from markupsafe import Markup

from harness.analysis.checking import meaning
from harness.api import machine, sharing
from harness.api.checker import CheckResult, Finding
from harness.record.result import RootCause
from harness.report import next_steps, summary_text, tables
from harness.text import brief, plural, upper_first, visible
from harness.verdict import Verdict

SYMBOLS: Mapping[Verdict, str] = {
    Verdict.PASSED: "✔",
    Verdict.INCONCLUSIVE: "?",
    Verdict.ERROR: "!",
    Verdict.FAILED: "✘",
}
"""Symbols distinguish the verdicts for readers who cannot rely on color."""

_TIMELINE_SCRIPTS = (
    "uplot/uPlot.iife.min.js",
    *(f"timeline/{name}.js" for name in ("data", "words", "plots", "tip", "view", "input")),
)

_NO_EXTERNAL_SCRIPTS = (
    b"""<meta http-equiv="Content-Security-Policy" content="script-src 'unsafe-inline'">\n"""
)
"""A second policy, which a script must also satisfy. The hashes of the first one would let the browser request a
script from any URL, if the element has such a hash in its attribute `integrity`."""


def render(template: str, **values: object) -> str:
    """Fill in a template of this package."""
    return _engine().get_template(template).render(values)


def confine(page: bytes) -> bytes:
    """Return a run's page from an untrusted source with a new head, which permits only Acked's own scripts."""
    head, _, _ = render("base.html", scripts=_TIMELINE_SCRIPTS).partition("<title>")
    _, title, rest = page.partition(b"<title>")
    # A `meta` element could redirect the browser, and a `link` element could make it contact another host.
    return (
        head.encode() + _NO_EXTERNAL_SCRIPTS + title + re.sub(rb"(?i)<(?=meta|link|i?frame)", b"&lt;", rest)
    )


class _SharedTemplates(jinja2.BytecodeCache):
    """A bytecode cache that is shared by all runs of an `acked` command, so that templates are compiled once."""

    def load_bytecode(self, bucket: Bucket) -> None:
        bucket.bytecode_from_string(sharing.recall(f"template {bucket.key}") or b"")

    def dump_bytecode(self, bucket: Bucket) -> None:
        sharing.keep(f"template {bucket.key}", bucket.bytecode_to_string())


@functools.cache
def _engine() -> jinja2.Environment:
    engine = jinja2.Environment(
        loader=jinja2.ChoiceLoader(
            [jinja2.PackageLoader("harness.report"), jinja2.PackageLoader("harness", "features")]
        ),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=visible,
        bytecode_cache=_SharedTemplates(),
    )
    engine.globals.update(scripts=(), script=_script, timeline_scripts=_TIMELINE_SCRIPTS)
    engine.globals.update(meaning=meaning, findings_of=_findings_of, without_cause=_without_cause)
    engine.globals.update(symbols=SYMBOLS, tables=tables)
    engine.filters.update(
        seconds=summary_text.seconds,
        milliseconds=summary_text.milliseconds,
        rpo=summary_text.rpo,
        outages=summary_text.outages,
        lost=summary_text.lost,
        loss=summary_text.loss,
        primary_changes=summary_text.primary_changes,
        disk_notes=summary_text.disk_notes,
        partial_writes=summary_text.partial_writes,
        lag=summary_text.lag,
        background_work=summary_text.background_work,
        notes=summary_text.notes,
        risky_settings=next_steps.of_settings,
        saturation=summary_text.saturation,
        upper_first=upper_first,
        left_out=summary_text.left_out,
        clock=_format_time,
        unexpected_exits=machine.describe_unexpected_exits,
        plural=plural,
        brief=brief,
        script_hash=_script_hash,
        first_attempt=summary_text.first_attempt,
    )
    return engine


@functools.cache
def _script(name: str) -> Markup:
    return Markup((resources.files("harness.report") / "templates" / name).read_text("utf-8"))  # noqa: S704


def _format_time(at_ns: int | None) -> str:
    return "-" if at_ns is None else f"{at_ns / 1e9:.3f} s"


def _script_hash(script: str) -> str:
    return f"sha256-{base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()}"


def _findings_of(cause: RootCause, checks: Sequence[CheckResult]) -> Mapping[str, list[Finding]]:
    """Return the findings of a cause, by checker. `cause.findings` has pairs of indexes: (check, finding)."""
    grouped = set(cause.findings)
    by_checker = {cause.checker: list[Finding]()}
    for number, check in enumerate(checks):
        by_checker[check.checker] = [
            finding for index, finding in enumerate(check.findings) if (number, index) in grouped
        ]
    return {checker: findings for checker, findings in by_checker.items() if findings}


def _without_cause(number: int, check: CheckResult, causes: Sequence[RootCause]) -> list[Finding]:
    """Return the findings of `check` that belong to no cause. `number` is the check's index in the result."""
    grouped = {place for cause in causes for place in cause.findings}
    return [finding for index, finding in enumerate(check.findings) if (number, index) not in grouped]
