"""Measures which copies an acknowledgement waits for, in a run of the probe. Only `copies` accuses.

The probe stalls the flushes, or cuts the links, of one set of nodes at a time. Both are *stalls* here.

- A write *passes* if it is called and acknowledged within a stall. One such write shows that acknowledgements
don't
  wait for these nodes.
- They *wait* if no write passes, in two stalls that each outlast a write's usual time several times over, and if
  such a write is acknowledged afterwards. A write that is merely slow or refused shows nothing.
- Anything else is not measured.
"""

from collections.abc import Iterator, Sequence

import msgspec
import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.arrays import Mask
from checkers.evidence.copy_holders import count_copies
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, proved_during
from checkers.evidence.text import listed
from harness.api import (
    Checker,
    CheckResult,
    Contract,
    Effect,
    Injection,
    Medium,
    Mode,
    RecordedRun,
    inconclusive_finding,
    result_of,
)
from harness.api.configuration import Copy, MeasuredCopy, Measurement

SLOWER = 3
"""A stall must outlast the median time of a write this many times."""

STALLS = 2
"""So many stalls must agree before acknowledgements count as waiting. The host may have frozen during one."""


class Waits(Checker):
    """Measures which copies an acknowledgement waits for. The probe of `acked verify` asks for this checker."""

    name = "waits"

    def fits(self, run: RecordedRun) -> bool:
        """Return False, because only the steps of the probe make a measurement."""
        return False

    def check(self, run: RecordedRun) -> CheckResult:
        """Return the measurement as a figure. It is inconclusive if it has missed a copy."""
        found = measure(run)
        missed = (each for each in found.copies if each.state == "missed")
        findings = [
            inconclusive_finding(f"the probe missed its precondition for {each.copy}: {each.evidence}")
            for each in missed
        ]
        statistics = {"measurement": msgspec.json.decode(msgspec.json.encode(found))}
        return result_of(self.name, f"the system {found.conclusion}", findings, statistics=statistics)


class _StalledSet(Struct, frozen=True, kw_only=True):
    """What the stalls of one set of nodes showed. With `short`, a write that passed had too few copies.

    With `excused`, a write got through that does not count, because it was degraded or had another primary.
    """

    copy: Copy
    nodes: frozenset[str]
    called: int
    passed: int
    waits: bool
    short: bool
    excused: bool


def measure(run: RecordedRun) -> Measurement:
    """Return what the stalls of a run show, beside the guarantee."""
    facts = RunFacts(run)
    sets, copies = sorted(_stalled_sets(facts), key=lambda each: len(each.nodes)), []
    for blank in _guarantees(run.contract, run.first_primary):
        own = [each for each in sets if each.copy is blank.copy]
        effect = Effect.NETWORK_CUT if blank.copy is Copy.REPLICA_MEMORY else Effect.FLUSHES_STALLED
        if why := run.impossible.get(effect):
            copies.append(replace(blank, state="impossible", evidence=why))
        else:
            found = (_of_primary if blank.copy is Copy.PRIMARY_DISK else _of_replicas)(blank, own)
            copies.append(_judged(found, blank, own, run.contract.copies.required_nodes))
    caveats = {
        evidence.stall.caveat for each in run.injections for evidence in each.injected if evidence.stall
    }
    return Measurement(
        copies=tuple(copies), behaves_as=_mode(run.contract, copies), caveats=tuple(sorted(caveats - {""}))
    )


def _guarantees(contract: Contract, primary: str | None) -> Iterator[MeasuredCopy]:
    own = "yes, or one more replica's" if contract.copies.any_majority else "yes"
    yield MeasuredCopy(copy=Copy.PRIMARY_DISK, nodes=1, guaranteed=1, guarantee=own)
    replicas, named = (
        len(contract.nodes) - 1,
        [node for node in contract.copies.required_nodes if node != primary],
    )
    for copy in (Copy.REPLICA_MEMORY, Copy.REPLICA_DISK) if replicas else ():
        count = (
            0
            if (copy, contract.copies.replica_storage) == (Copy.REPLICA_DISK, Medium.MEMORY)
            else contract.copies.count - 1
        )
        guarantee = _which(count, replicas, named) if count else "no"
        yield MeasuredCopy(copy=copy, nodes=replicas, guaranteed=count, guarantee=guarantee)


def _which(count: int, replicas: int, named: Sequence[str]) -> str:
    if count == replicas:
        return f"all {count}" if count > 1 else "the replica"
    return listed(named) if len(named) == count else f"any {count} of {replicas}"


def _stalled_sets(facts: RunFacts) -> Iterator[_StalledSet]:
    ledger, short = facts.ledger, count_copies(facts).short
    acknowledged = ledger.acknowledged()
    calm, stalls = acknowledged.copy(), dict[tuple[Copy, str | None], list[tuple[Injection, int, int]]]()
    for injection in facts.run.injections:
        calm &= (ledger.return_ns < injection.from_ns) | (ledger.call_ns > (injection.healing_ns or FOREVER))
        if stall := _stall(injection):
            stalls.setdefault((stall[0], injection.aim), []).append((injection, *stall[1:]))
    if not calm.any():
        return
    long_ns = SLOWER * np.median((ledger.return_ns - ledger.call_ns)[calm])
    for (copy, _), alike in stalls.items():
        called, passed, late, excused = (np.zeros_like(calm) for _ in range(4))
        long_stalls = 0
        for injection, from_ns, until_ns in alike:
            within = (ledger.call_ns >= from_ns) & (ledger.call_ns < until_ns) & facts.changed
            ended = within & (ledger.return_ns >= 0) & (ledger.return_ns < until_ns)
            through = ended & acknowledged & (short | _is_regular(facts, injection, copy))
            waited = within & ~ended & (until_ns - ledger.call_ns >= long_ns)
            called, passed = called | within, passed | through
            excused |= ended & acknowledged & ~through
            if waited.any() and not (ended & acknowledged).any():
                late, long_stalls = late | (waited & acknowledged), long_stalls + 1
        yield _StalledSet(
            copy=copy,
            nodes=frozenset(alike[0][0].targets),
            called=ledger.operations(called),
            passed=ledger.operations(passed),
            waits=bool(long_stalls >= STALLS and late.any() and not passed.any()),
            short=bool((passed & short).any()),
            excused=bool(excused.any()),
        )


def _stall(injection: Injection) -> tuple[Copy, int, int] | None:
    """Return the copy that an injection stalled, and the time in which it did so on all its targets."""
    if not (during := proved_during(injection)) or injection.spared or not injection.primary:
        return None
    if spans := injection.flushes_stalled.values():
        copy = Copy.PRIMARY_DISK if injection.primary in injection.targets else Copy.REPLICA_DISK
        return copy, max(span[0] for span in spans), min(span[1] for span in spans)
    return (Copy.REPLICA_MEMORY, *during) if any(evidence.cut for evidence in injection.injected) else None


def _is_regular(facts: RunFacts, injection: Injection, copy: Copy) -> Mask:
    """Return the rows that neither another primary nor degraded operation may have let through a stall."""
    ledger = facts.ledger
    regular: Mask = np.array([*(node == injection.primary for node in ledger.nodes), True])[ledger.node]
    return regular if copy is Copy.PRIMARY_DISK else regular & ~ledger.degraded


def _of_primary(blank: MeasuredCopy, sets: Sequence[_StalledSet]) -> MeasuredCopy:
    """A second set adds the replicas without which a majority needs the primary."""
    if sets and sets[-1].passed:
        return _measured(blank, 0, "does NOT wait", sets[-1])
    if sets and sets[0].waits and len(sets[0].nodes) == 1:
        return _measured(blank, 1, "waits", sets[0])
    if sets and sets[0].passed and sets[-1].waits:
        return _measured(blank, 1, "waits for that disk or one more replica's", sets[-1])
    return blank


def _of_replicas(blank: MeasuredCopy, sets: Sequence[_StalledSet]) -> MeasuredCopy:
    """Return the weakest rule that explains each replica alone, and the growing sets."""
    replicas, passing = blank.nodes, [each for each in sets if each.passed]
    if passing and len(passing[-1].nodes) == replicas:
        return _measured(blank, 0, f"does {'NOT' if blank.guaranteed else 'not'} wait", passing[-1])
    others = [each for each in sets if not any(each.nodes <= wider.nodes for wider in passing)]
    waiting = [each for each in others if each.waits]
    decided = all(any(part.nodes <= each.nodes for part in waiting) for each in others)
    if not waiting or not decided or len(sets) < 2 * replicas - 1:
        return blank
    named = sorted({node for each in waiting if len(each.nodes) == 1 for node in each.nodes})
    beyond = next((each for each in waiting if each.nodes.isdisjoint(named)), None)
    count = replicas - len(beyond.nodes) + 1 if beyond else len(named)
    return _measured(blank, count, f"waits for {_which(count, replicas, named)}", beyond or waiting[0])


def _measured(blank: MeasuredCopy, count: int, behaviour: str, shown_by: _StalledSet) -> MeasuredCopy:
    evidence = f"{shown_by.passed} of {shown_by.called} passed"
    return replace(blank, state="kept", measured=count, behaviour=behaviour, evidence=evidence)


def _judged(
    found: MeasuredCopy, blank: MeasuredCopy, sets: Sequence[_StalledSet], members: Sequence[str]
) -> MeasuredCopy:
    """Call a guarantee broken only if `copies` proves it. A write may also be short of another copy than this."""
    fewer = found.measured is not None and found.measured < found.guaranteed
    spare = 0 if found.copy is Copy.PRIMARY_DISK else found.nodes - found.guaranteed
    for stalled in reversed(sets):
        if (
            stalled.short
            and found.guaranteed
            and (len(stalled.nodes) > spare or stalled.nodes.intersection(members))
        ):
            if not fewer:
                found = _measured(
                    blank, found.guaranteed - 1, f"does NOT wait for {listed(stalled.nodes)}", stalled
                )
            return replace(found, state="broken")
    if fewer or (found.measured is None and any(each.excused for each in sets)):
        return replace(blank, evidence="writes passed, but perhaps after a timeout or a failover")
    if found.measured is None:
        return replace(blank, evidence="too few writes waited through a stall and were then acknowledged")
    return found


def _mode(contract: Contract, copies: Sequence[MeasuredCopy]) -> Mode | None:
    counts = [each.measured for each in copies]
    if None in counts or not counts[0]:
        return None
    if counts == [each.guaranteed for each in copies]:
        return contract.mode
    _, in_memory, on_disk = counts
    if not in_memory:
        return Mode.ASYNC
    if not on_disk:
        return Mode.SEMI_SYNC_MEMORY
    return Mode.SYNC if on_disk == len(contract.nodes) - 1 else Mode.SEMI_SYNC
