"""Reports the observers that did not work during a run.

An *observer* is a part of Acked that collects evidence or acts in the background, such as the status sampling. If
one fails, the checkers may miss a violation, so the run cannot pass.
"""

from collections.abc import Mapping

from harness.api.checker import CheckResult, Diagnosis, Finding, result_of
from harness.verdict import Verdict

NAME = "observers"


def report_failures(failures: Mapping[str, str]) -> CheckResult:
    """Return an inconclusive result. `failures` maps the name of each failed observer to its first error."""
    findings = []
    for observer, error in failures.items():
        diagnosis = Diagnosis(
            clause=observer,
            title=error,
            sentence="This part of Acked did not work, so the checks may have missed a violation.",
        )
        findings.append(Finding(verdict=Verdict.INCONCLUSIVE, title=error, diagnosis=diagnosis))
    return result_of(NAME, "; ".join(failures.values()), findings)
