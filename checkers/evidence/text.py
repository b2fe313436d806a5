"""Formats times, nodes, offsets, faults and elections for the findings and explanations of all checkers."""

import textwrap
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from checkers.evidence.restarts import Restart
from harness.api.checker import (
    Cause,
    Diagnosis,
    Effect,
    Elected,
    ExplanationLine,
    Finding,
    Injection,
    LossSite,
    Operation,
    Outcome,
    RecordedRun,
    Verdict,
    in_order,
)
from harness.api.suspects import Lead, find_suspects, only_fault
lazy from checkers.evidence.facts import RunFacts
lazy from checkers.evidence.ledger import LedgerRow

MAX_RANGES = 8
"""If there are more ranges of offsets than this, only the first offset, the last offset and a count are shown."""

NO_RECOVERY = "the system is expected not to recover"
NO_FINAL_STATE = "there is no final state to compare reads with"


def at(time_ns: int) -> str:
    """Format a time as seconds since the start of the run."""
    return f"{time_ns / 1e9:.3f} s"


def seconds(duration_ns: int) -> str:
    """Return a duration as text, in seconds."""
    return f"{duration_ns / 1e9:.3f} s"


def names(nodes: Collection[str]) -> str:
    """Format nodes as a sorted list such as "n1, n2". Return "no node" if there are none."""
    return ", ".join(sorted(nodes)) or "no node"


def listed(nodes: Collection[str]) -> str:
    """Format nodes like `names`, but with a conjunction: "n1, n2 and n3"."""
    return " and ".join(names(nodes).rsplit(", ", 1))


def format_offsets(entries: Iterable[tuple[int | None, int | None]]) -> str:
    """Format (epoch, offset) pairs, with consecutive offsets joined into ranges: "epoch 2: 4-9, 11"."""
    offsets: dict[int, set[int]] = defaultdict(set)
    for epoch, offset in entries:
        if epoch is not None and offset is not None:
            offsets[epoch].add(offset)
    return "; ".join(f"epoch {epoch}: {_format_ranges(group)}" for epoch, group in sorted(offsets.items()))


def summarize_remaining(
    verdict: Verdict, what: str, entries: Sequence[tuple[int | None, int | None]]
) -> Finding:
    """Return one finding that summarizes the writes that are not explained individually."""
    offsets = format_offsets(entries)
    title = f"{len(entries)} more: {what}"
    return Finding(verdict=verdict, title=title, lines=(f"offsets of {offsets}",) if offsets else ())


def _format_ranges(offsets: Iterable[int]) -> str:
    spans: list[list[int]] = []
    for offset in sorted(offsets):
        if spans and spans[-1][1] == offset - 1:
            spans[-1][1] = offset
        else:
            spans.append([offset, offset])
    if len(spans) > MAX_RANGES:
        count = sum(last - first + 1 for first, last in spans)
        return f"{spans[0][0]}-{spans[-1][1]}, {count} of them"
    return ", ".join(str(first) if first == last else f"{first}-{last}" for first, last in spans)


_EFFECTS = {
    (Effect.RESTORED,): (
        "{} loses its data, and is restored from a backup",
        "{} lose their data, and are restored from a backup",
    ),
    (Effect.REMOVED,): ("{} is removed from the cluster", "{} are removed from the cluster"),
    (Effect.KILLED, Effect.DISK_LOST): ("{} loses its disk", "{} lose their disks"),
    (Effect.KILLED, Effect.MEMORY_LOST): ("{} loses power", "{} lose power"),
    (Effect.DISK_LOST,): ("{} loses its data", "{} lose their data"),
    (Effect.MEMORY_LOST,): ("{} loses its unflushed data", "{} lose their unflushed data"),
    (Effect.BIT_FLIPPED,): ("a bit flips on the disk of {}", "bits flip on the disks of {}"),
    (Effect.SHUT_DOWN,): ("{} shuts down cleanly", "{} shut down cleanly"),
    (Effect.KILLED,): ("{} is killed", "{} are killed"),
    (Effect.PARTLY_KILLED,): ("some processes of {} are killed",) * 2,
    (Effect.PAUSED,): ("{} is paused", "{} are paused"),
    (Effect.PINNED,): ("some clients are pinned to {}",) * 2,
    (Effect.PROMOTED,): ("an operator promotes {}",) * 2,
    (Effect.SWITCHED_OVER,): ("a switchover to {} begins",) * 2,
}
"""Maps a combination of effects to its description for one node and for several nodes. The first match is used."""

_SELF_EXPLANATORY = (
    Effect.KILLED,
    Effect.PINNED,
    Effect.PARTLY_KILLED,
    Effect.PAUSED,
    Effect.PROMOTED,
    Effect.SWITCHED_OVER,
    Effect.REMOVED,
    Effect.RESTORED,
)
"""The effects whose description already identifies the fault. Other descriptions get the fault's name appended."""

LINKS = 3
"""A description of a partition lists at most this many groups of blocked links."""


def with_explanation(diagnosis: Diagnosis, *explanation: Injection | ExplanationLine) -> Diagnosis:
    """Return the diagnosis with a timeline that consists of the given faults and lines, sorted by time."""
    lines = (fault_line(line) if isinstance(line, Injection) else line for line in explanation)
    injections = tuple(line.id for line in explanation if isinstance(line, Injection))
    return replace(diagnosis, lines=in_order(lines), injections=injections)


def with_suspects(
    diagnosis: Diagnosis,
    run: RecordedRun,
    nodes: Iterable[str | None] = (),
    *,
    moments_ns: Sequence[int] = (),
    evident_ns: int | None = None,
    preferred: Collection[int] = (),
    lead: Lead | None = None,
) -> Diagnosis:
    """Add the faults that may have caused a violation to its timeline and its sentence, and give it a site.

    `harness.api.suspects` explains the arguments. By default, all nodes are affected, the only moment is the first
    line of the timeline, and the first evidence is its decisive line.
    """
    affected = tuple(dict.fromkeys(filter(None, nodes))) or run.contract.nodes
    if evident_ns is None:
        evident_ns = next(line.at_ns for line in diagnosis.lines if line.decisive) or run.stopped_ns
    moments_ns = moments_ns or [diagnosis.lines[0].at_ns or evident_ns]
    lead = lead or _lead_by_complaint(run, affected, min(moments_ns), evident_ns)
    suspects = find_suspects(run.injections, affected, moments_ns, evident_ns, preferred, lead=lead)
    # With node events, the report also shows what each node did, so the timeline stays short.
    shown = suspects.likeliest[:1] if run.reports else suspects.likeliest
    added = [fault for fault in shown if fault.id not in diagnosis.injections]
    site = LossSite(nodes=affected, from_ns=min(moments_ns), until_ns=evident_ns, cause_ns=moments_ns[0])
    first = (suspects.lead.fault.id,) if suspects.lead else ()
    return replace(
        diagnosis,
        sentence=suspects.explain(diagnosis.sentence),
        lines=in_order((*map(fault_line, added), *diagnosis.lines)),
        injections=tuple(dict.fromkeys((*first, *diagnosis.injections, *(fault.id for fault in added)))),
        site=diagnosis.site or site,
    )


def with_lead(diagnosis: Diagnosis, lead: Lead | None) -> Diagnosis:
    """Begin the explanation of a diagnosis that lists no suspects with the lead, if there is one."""
    if lead is None:
        return diagnosis
    is_shown = any(line.at_ns == lead.fault.from_ns for line in diagnosis.lines)
    return replace(
        diagnosis,
        sentence=f"{lead.sentence} {diagnosis.sentence}",
        lines=diagnosis.lines if is_shown else in_order((fault_line(lead.fault), *diagnosis.lines)),
        injections=tuple(dict.fromkeys((lead.fault.id, *diagnosis.injections))),
    )


def _lead_by_complaint(run: RecordedRun, nodes: Collection[str], since_ns: int, until_ns: int) -> Lead | None:
    """Return the only fault before one of the nodes exited or logged corruption, which may precede any read."""
    complaints = [(ending.at_ns, ending.node, "exited") for ending in run.state.incidents.unexpected_exits]
    complaints += (
        (corruption.at_ns, corruption.node, "reported corruption")
        for corruption in run.logged_corruption
        if not corruption.in_unfinished_copy
    )
    for at_ns, node, what in sorted(complaints):
        if node in nodes and since_ns <= at_ns <= until_ns:
            if (fault := only_fault(run.injections, [node], since_ns, at_ns)) is None:
                return None
            complaint = f"{node} {what} at {at(at_ns)}"
            return Lead(fault, f"{complaint}, and no other fault had acted on it since {at(since_ns)}.")
    return None


def read_name(read: Operation) -> str:
    """Return a noun phrase such as "a read from n1", for use in a sentence."""
    return "a read" if read.node is None else f"a read from {read.node}"


def describe_read(read: Operation) -> str:
    """Return a line with the time, the node, the client and the id of an answered read."""
    where = "" if read.node is None else f" on {read.node}"
    return f"{at(read.end_ns)}: read{where} by process {read.process} (operation {read.id})"


def fault_line(injection: Injection, *, with_kill_time: bool = True) -> ExplanationLine:
    """Return the timeline line for the start of a fault. The line mentions only effects that were observed."""
    distinct = dict.fromkeys(evidence.remark for evidence in injection.injected)
    remarks = ", ".join(filter(None, (*distinct, injection.detail)))
    detail = f" ({textwrap.shorten(remarks, 90, placeholder=' …')})" if remarks else ""
    if not injection.injection_proven:
        seen = "has no effect" if injection.idle else "is attempted, but no evidence shows an effect"
        return ExplanationLine(injection.from_ns, f"{fault_name(injection)}{detail} {seen}")
    if what := _describe_blocked_links(injection) or _describe_effects(injection):
        is_named = injection.has_effect(*_SELF_EXPLANATORY) or injection.backed_up_node
        name = "" if is_named else f": {injection.fault}"
        text = what + name + detail
    else:
        text = f"{fault_name(injection)} begins{detail}"
    if (
        with_kill_time
        and detail
        and injection.has_effect(Effect.KILLED)
        and injection.injected_ns is not None
    ):
        # A kill may wait for the node to reach a given state, so also show when the node was killed.
        text += f", by {at(injection.injected_ns)}"
    return ExplanationLine(injection.from_ns, text)


def _describe_effects(injection: Injection) -> str:
    if injection.backed_up_node:
        return f"a backup of {injection.backed_up_node} begins"
    for effects, (for_one, for_several) in _EFFECTS.items():
        if injection.targets and all(map(injection.has_effect, effects)):
            template = for_several if len(injection.targets) > 1 else for_one
            return template.format(listed(injection.targets))
    return ""


def _describe_blocked_links(injection: Injection) -> str:
    """Describe the links that were observed to be blocked, or return "" if there are none.

    The fault's targets do not determine these links. For example, a bridge partition leaves its target connected.
    """
    links = {link for evidence in injection.injected for link in evidence.cut}
    parts = []
    while links:
        link_counts = Counter(end for link in sorted(links) for end in link)
        node = max(link_counts, key=lambda end: (link_counts[end], end in injection.targets))
        outgoing = {target for source, target in links if source == node}
        incoming = {source for source, target in links if target == node}
        for text, others in (
            ("between {node} and {others}", outgoing & incoming),
            ("from {node} to {others}", outgoing - incoming),
            ("from {others} to {node}", incoming - outgoing),
        ):
            if others:
                parts.append(text.format(node=node, others=names(others)))
        links = {link for link in links if node not in link}
    if len(parts) > LINKS:
        parts[LINKS:] = ["on further links"]
    return f"the network blocks traffic {'; '.join(parts)}" if parts else ""


def fault_name(injection: Injection) -> str:
    """Return a noun phrase for a fault, for use in a sentence."""
    if injection.has_effect(Effect.SWITCHED_OVER):
        return f"the switchover to {listed(injection.targets)}"
    if injection.is_restore:
        return "the restore from a backup"
    if injection.has_effect(Effect.REMOVED):
        return f"the removal of {listed(injection.targets)} from the cluster"
    if injection.has_effect(Effect.SHUT_DOWN):
        remarks = "; ".join(dict.fromkeys(filter(None, (item.remark for item in injection.injected))))
        return f"the clean shutdown of {listed(injection.targets)}" + (f" ({remarks})" if remarks else "")
    where = f" on {listed(injection.targets)}" if injection.targets else ""
    return f"{injection.phrase}{where}"


def last_restart(restarts: Sequence[Restart], by_ns: int) -> list[Injection | ExplanationLine]:
    """Return a list with the cause of the last of these restarts that took place by `by_ns`, or an empty list."""
    causes: list[Injection | ExplanationLine] = []
    for restart in restarts:
        if restart.from_ns > by_ns:
            break
        if not isinstance(restart.cause, Injection):
            causes.append(ExplanationLine(restart.from_ns, restart.cause.description))
        elif restart.cause.injection_proven:
            causes.append(restart.cause)
    return causes[-1:]


def becomes_primary(election: Elected) -> str:
    """Describe how a node became primary."""
    if election.cause is Cause.ELECTION:
        return f"{election.node} becomes primary with the votes of {listed(election.heard)}"
    if election.cause is Cause.OPERATOR:
        return f"{election.node} becomes primary by an operator's order"
    return f"{election.node} becomes primary"


def write_lines(facts: RunFacts, write: LedgerRow) -> tuple[ExplanationLine, ExplanationLine]:
    """Return the explanation lines for the invocation of a write and for its outcome."""
    (operation, *_) = facts.history.with_ids([write.id])
    error = f" ({operation.error})" if operation.error else ""
    outcome = {
        Outcome.OK: f"{facts.primary_of(write) or 'the system'} acknowledges the write",
        Outcome.FAIL: f"the client reports that the write failed{error}",
        Outcome.INFO: f"the client does not learn the outcome{error}",
    }[operation.outcome]
    action = f"deletes {write.key}" if write.is_delete else f"writes {write.element}"
    call = ExplanationLine(write.call_ns, f"a client {action}")
    return call, ExplanationLine(write.end_ns, outcome)
