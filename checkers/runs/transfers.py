"""Checks the transfers of the workload `bank`: no audit shows half of one, and none is lost by half.

A transfer changes two balances and appends its id. `durability` judges the loss of the id. Here the final balances
must be those that the transfers with surviving ids add up to, whatever the faults and the isolation level.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.keys import increments
from checkers.evidence.steps import last_fault, with_story
from checkers.evidence.text import NO_FINAL_STATE
from checkers.histories.bank import Bank
from checkers.histories.isolation import ModelOptions
from checkers.histories.text import with_examples
from checkers.transactions.anomalies import Anomaly
from checkers.transactions.models import ruled_out
from harness.api import (
    BareHistory,
    Checker,
    CheckResult,
    Diagnosis,
    Finding,
    Operation,
    Outcome,
    RecordedRun,
    Verdict,
    decisive,
    doubt,
    result_of,
)
from harness.history.history import History
from harness.text import plural


class Transfers(Checker[RecordedRun]):
    """Checks that money is conserved in a run of the workload `bank`. O(operations)."""

    name = "transfers"
    position = 13

    def __init__(self, options: Mapping[str, Any] = {}) -> None:
        self._options = ModelOptions.read(options)

    def fits(self, run: RecordedRun) -> bool:
        return any(map(increments, run.history.take(run.history.rows("txn"))))

    def check(self, run: RecordedRun) -> CheckResult:
        transactions, model = run.history.take(run.history.rows("txn")), self._options.model(run)
        audits = History.of(_as_read(each) for each in transactions if _is_audit(run, each))
        totals = Bank({"total": 0, "negative": True}).check(BareHistory(audits))
        summary = f"{plural(len(audits), 'audit')}, {totals.figures['wrong-total']} with a wrong total"
        findings = [*totals.findings] if len(audits) else [doubt("no audit was acknowledged")]
        if totals.findings and not run.contract.snapshot_reads and model not in ruled_out([Anomaly.G_SINGLE]):
            summary, findings = f"{summary}, as {model} allows", []
        balances = _final_balances(run, transactions)
        wrong = {key: (found, due) for key, (found, due) in balances.items() if found != due}
        if balances:
            summary += f"; {len(wrong)} of {plural(len(balances), 'final balance')} wrong"
        elif not run.left_down:
            findings.append(doubt(NO_FINAL_STATE))
        figures = {
            "audits": len(audits),
            "wrong_totals": totals.figures["wrong-total"],
            "wrong_balances": len(wrong),
        }
        return result_of(self.name, summary, (*_wrong_balances(run, wrong), *findings), figures=figures)


def _is_audit(run: RecordedRun, transaction: Operation) -> bool:
    return transaction.outcome is Outcome.OK and not run.workload.writes(transaction)


def _as_read(audit: Operation) -> Operation:
    """Return an audit as `Bank` takes it. The accounts of all banks get the same numbers."""
    balances = {account: balance or 0 for account, (_, _, balance) in enumerate(audit.value)}
    return replace(audit, f="read", args=(), value=balances)


def _final_balances(run: RecordedRun, transactions: History) -> dict[str, tuple[Any, int]]:
    """Return each account's final balance, and the sum of the transfers whose ids the same read shows."""
    ledger, due = RunFacts(run).ledger, Counter[str]()
    survivors = set(ledger.id[ledger.present].tolist())
    for transfer in transactions:
        for key, amount in increments(transfer):
            due[key] += amount if transfer.id in survivors else 0
    shown = {
        key: value for read in ledger.final_reads for key, value in zip(read.args[0], read.value, strict=True)
    }
    return {key: (shown[key] or 0, due[key]) for key in due if key in shown}


def _wrong_balances(run: RecordedRun, wrong: Mapping[str, tuple[Any, int]]) -> Iterator[Finding]:
    if not wrong:
        return
    cases = [
        f"{key} is {found}, although the transfers whose ids survived add up to {due}"
        for key, (found, due) in wrong.items()
    ]
    title = f"transfers took effect only in part, or twice: {plural(len(wrong), 'wrong balance')}"
    faults = last_fault(run.episodes, run.contract.nodes, run.stopped_ns)
    read = decisive(RunFacts(run).read_ns(next(iter(wrong))), f"the final read of {run.survivor}: {cases[0]}")
    diagnosis = Diagnosis(
        clause="whole-transfers",
        title=title,
        sentence=f"In the end {cases[0]}.",
        follows=("durability/exactly-once", "convergence"),
    )
    yield from with_examples(Verdict.VIOLATED, title, cases, len(cases), with_story(diagnosis, *faults, read))
