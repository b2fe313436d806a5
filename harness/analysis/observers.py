"""Reports the observers that did not work during a run.

An *observer* is a part of Acked that collects evidence or acts in the background, such as the status sampling. If
one fails, the checkers may miss a violation, so the run cannot pass.
"""

from collections.abc import Mapping

from harness.api.checker import CheckResult, Diagnosis, Finding, Uncertainty, result_of
from harness.verdict import Verdict

NAME = "observers"

LOG_LIMIT = "log-limit"
"""The name under which a run records that a log, or a file of node events, has reached its size limit."""


def report_failures(failures: Mapping[str, str]) -> CheckResult:
    """Return an inconclusive result. `failures` maps the name of each failed observer to its first error."""
    findings = []
    for observer, error in failures.items():
        sentence = "This part of Acked did not work, so the checks may have missed a violation."
        uncertainty = Uncertainty.UNEXPLAINED
        if observer == LOG_LIMIT:
            sentence = "The checks may have missed a violation. Raise the limit with `--set log_limit_mb=N`."
            uncertainty = Uncertainty.UNTESTED
        diagnosis = Diagnosis(clause=observer, title=error, sentence=sentence)
        findings.append(
            Finding(verdict=Verdict.INCONCLUSIVE, title=error, diagnosis=diagnosis, uncertainty=uncertainty)
        )
    return result_of(NAME, "; ".join(failures.values()), findings)
