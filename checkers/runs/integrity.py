"""Checks what the system's own tool, such as SQLite's `integrity_check`, found in each node's files at the end.

Damaged files are a violation even if every read was right. They prove nothing if a fault may have damaged a disk:
replication can carry that damage to any node.
"""

from checkers.evidence.text import names
from harness.api import (
    Checker,
    CheckResult,
    RecordedRun,
    doubt,
    not_judged,
    result_of,
    runbook,
    undeclared,
    violation,
)
from harness.api.episode import UNSOUND_DISK


class Integrity(Checker):
    """Checks that the system's own tool finds no damage in the files of any node."""

    name = "integrity"

    def fits(self, run: RecordedRun) -> bool:
        """Return whether the system has checked its files."""
        return bool(run.inspections)

    def check(self, run: RecordedRun) -> CheckResult:
        if not run.inspections:
            return not_judged(self.name, "the system has not checked its files")
        tools = names(dict.fromkeys(each.by for each in run.inspections.values()))
        damaged = {node: each for node, each in run.inspections.items() if each.damage}
        if not damaged:
            return result_of(self.name, f"{tools} found no damage on {names(run.inspections)}")
        struck = [node for node in runbook.struck(run.episodes, UNSOUND_DISK) if node in run.contract.nodes]
        excuse = f"a fault damaged the disk of {names(struck)}" if struck else undeclared.why(run)
        findings = []
        for node, each in damaged.items():
            title = f"{each.by} found damage on {node}"
            findings.append(doubt(title, excuse, *each.damage) if excuse else violation(title, *each.damage))
        return result_of(self.name, f"{tools} found damage on {names(damaged)}", findings)
