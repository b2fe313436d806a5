"""Keeps a configuration that Acked has changed from passing as the user's.

An adapter applies each setting that affects replication, failover or recovery if it safely can, and reports the
others (`Deployment.omitted`). The run records them. It is inconclusive unless its scenario names each of them in
`accept_omitted`. The run still takes place in full, because a violation outranks this check.
"""

import json
import re
import shlex
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from harness.api.checker import CheckResult, Diagnosis, ExplanationLine, Finding, Uncertainty, result_of
from harness.api.configuration import OmittedSetting
from harness.record.result import RunResult
from harness.record.summary import RunSummary
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict

NAME = "omitted-settings"


def check(scenario: Scenario, omitted: Sequence[OmittedSetting]) -> CheckResult:
    """Return an inconclusive result unless the scenario accepts all of `omitted`, which must not be empty."""
    unaccepted = [setting for setting in omitted if setting.name not in scenario.accept_omitted]
    if not unaccepted:
        return result_of(NAME, f"the scenario accepts the omission of {', '.join(_names(omitted))}")
    title = (
        f"Acked could not apply {', '.join(_names(unaccepted))}, so it did not test your whole configuration"
    )
    # The option replaces the scenario's list, so it repeats the names that are already accepted.
    names = ",".join(map(_quote, _names(omitted)))
    option = shlex.quote(f"accept_omitted=[{names}]")
    diagnosis = Diagnosis(
        clause="not-accepted",
        title=title,
        sentence=f"To accept a verdict on the rest, add --set {option} to the command. "
        "A scenario file, a system in a nightly plan and acked.run() in pytest take the same field.",
        lines=tuple(ExplanationLine(None, setting.description) for setting in unaccepted),
    )
    finding = Finding(
        verdict=Verdict.INCONCLUSIVE, title=title, diagnosis=diagnosis, uncertainty=Uncertainty.UNTESTED
    )
    return result_of(NAME, title, [finding])


def caveats(scenario: Scenario, omitted: Sequence[OmittedSetting]) -> Iterator[str]:
    """Yield what reports show next to any verdict: each omission, and each acceptance that is not needed."""
    for setting in omitted:
        is_accepted = setting.name in scenario.accept_omitted
        yield f"{setting.description} You have accepted this." if is_accepted else setting.description
    for name in scenario.accept_omitted:
        if name not in _names(omitted):
            yield f"accept_omitted names {name}, but this test needs no such acceptance."


def accept_all(scenario: Scenario, omitted: Iterable[OmittedSetting]) -> Scenario:
    """Return a scenario that accepts these omissions, to find out whether a run passes in all other respects."""
    return replace(scenario, accept_omitted=tuple(_names(omitted)))


def lacks_only_acceptance(run: RunResult | RunSummary) -> bool:
    """Return whether a run would have passed if its omissions were accepted. Repeating it cannot help."""
    checkers = {check.checker for check in run.checks if check.verdict not in (Verdict.PASSED, None)}
    return run.verdict is Verdict.INCONCLUSIVE and checkers == {NAME}


def _names(omitted: Iterable[OmittedSetting]) -> list[str]:
    return list(dict.fromkeys(setting.name for setting in omitted))


def _quote(name: str) -> str:
    """Return a name as an element of a YAML list. A short word such as `off` might not be read as text."""
    return name if re.fullmatch(r"[A-Za-z][\w.-]{5,}", name, re.ASCII) else json.dumps(name)
