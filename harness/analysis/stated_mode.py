"""Holds an operator's configuration to the mode that the operator has stated.

The files of `config` imply a mode, for which Acked plans the faults. A scenario may also state a mode. For
example, a file with one synchronous standby among three nodes implies `semi_sync`:

- If the scenario states `semi_sync` or `quorum`, which both require two disks, the implied contract applies.
- If it states `async`, the run is checked against the guarantee of `async`.
- If it states `sync`, which requires three disks, the run fails whether or not it loses a write.
"""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from harness.api.checker import CheckResult, Diagnosis, result_of, violation
from harness.api.contract import Contract, Mode, contract_for
from harness.api.events import Medium
from harness.record.result import RunResult
from harness.scenario.scenario import NO_LOSS, Scenario
from harness.verdict import Verdict

NAME = "stated-mode"


def contract_to_check(scenario: Scenario, implied: Contract) -> Contract:
    """Return the contract of the configuration, without the guarantees that the stated mode does not give."""
    stated = scenario.stated_mode
    is_weaker = stated in (Mode.ASYNC, Mode.SEMI_SYNC_MEMORY) and stated is not implied.mode
    if stated is None or not is_weaker or _falls_short(scenario, implied):
        return implied
    weaker = contract_for(stated, implied.nodes, k=implied.copies.count - 1)
    contract = implied.with_copies(
        count=weaker.copies.count, required_nodes=(), replica_storage=weaker.copies.replica_storage
    )
    permits = tuple(dict.fromkeys((*weaker.permits, *implied.permits)))
    return replace(contract, mode=stated, permits=permits, guarantee=weaker.guarantee)


def expectations(scenario: Scenario, implied: Contract) -> Mapping[str, Any]:
    """Return what the run must show. A mode that is weaker than the stated one permits no loss."""
    return {**scenario.expect, **NO_LOSS} if _falls_short(scenario, implied) else scenario.expect


def check(scenario: Scenario, implied: Contract) -> CheckResult:
    """Compare the copies that the configuration waits for with those that the stated mode requires."""
    assert scenario.config and scenario.stated_mode, "only a configuration has a stated mode"
    files = scenario.config.label
    stated = scenario.stated_mode
    if not _falls_short(scenario, implied):
        return result_of(NAME, f"{files} requires at least the copies of {stated}")
    title = f"{files} implies a weaker mode than the stated {stated}"
    sentence = (
        f"Your settings imply {implied.mode}, in which an acknowledged write is {implied.guarantee}. "
        f"In {stated}, it must be {contract_for(stated, implied.nodes).guarantee}."
    )
    diagnosis = Diagnosis(clause="weaker", title=title, sentence=sentence)
    return result_of(NAME, title, [violation(title, diagnosis=diagnosis)])


def with_advice(result: RunResult, scenario: Scenario) -> RunResult:
    """If a configuration has lost only writes that its mode permits to lose, say how to state that mode."""
    only_permitted = bool(result.lost) and result.lost == result.permitted
    if not (scenario.forbids_losses_of_config and only_permitted and result.verdict is Verdict.FAILED):
        return result
    mode = scenario.mode
    advice = (
        f"A configuration must lose no write, unless you state its mode. If you run {mode} on purpose, "
        f"add --mode {mode}, or write `mode: {mode}` in the scenario or in the plan's system."
    )
    return replace(result, warnings=(*result.warnings, advice))


def _falls_short(scenario: Scenario, implied: Contract) -> bool:
    if scenario.stated_mode is None:
        return False
    required = contract_for(scenario.stated_mode, implied.nodes)
    return implied.copies.count < required.copies.count or _disks(implied) < _disks(required)


def _disks(contract: Contract) -> int:
    """Return the number of disks that must have a write."""
    return contract.copies.count if contract.copies.replica_storage is Medium.DISK else 1
