"""Formats the statistics of a run and the notes on it, for the reports of runs and of batches.

A `RunResult` is the full result of a run, and a `RunSummary` is a shorter form with mostly the same fields.
`looked_for` is the number of acknowledged writes that the final reads covered. `lost` is None if losses were not
checked. Each lost write is `permitted` by the mode, `forbidden`, or else inconclusive. `causes` are the root
causes of what the checkers reported, and one with the verdict `passed` is a permitted loss. `faults.idle` names
the faults that had no effect.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from harness.analysis import confidence
from harness.api import events
from harness.api.contract import StorageRules
from harness.api.losses import Lag, Rpo, describe_permission, longest_rpo
from harness.record.result import Latency, Outage, RunResult
from harness.record.summary import FirstAttempt, RunSummary
from harness.report.document import Level, Span
from harness.text import brief, first_few, milliseconds, plural
from harness.verdict import Verdict

NOT_CHECKED = "not checked"
"""Shown instead of the number of lost writes if the final reads covered none of the acknowledged writes."""

PASSED_BEFORE_CUT = "the checks passed until all nodes lost power at the end of the run"

_DISK_MODELS = {
    False: "ext4 with noauto_da_alloc, which is stricter than ext4's default. "
    "To use the default, add --set auto_da_alloc=true",
    True: "ext4 with its default, auto_da_alloc, which can hide a missing flush of a replaced file",
}


def subject(result: RunResult | RunSummary) -> str:
    """Return the name of a run, followed by what it tested."""
    system = f"{result.system} {' and '.join(result.versions)}".strip()
    backend = result.backend and f"{result.backend} backend"
    parts = (system, f"mode {result.mode}", backend, f"seed {result.seed}")
    return f"{result.name} ({', '.join(filter(None, parts))})"


def first_attempt(first: FirstAttempt) -> str:
    """Explain in one line why a run was retried."""
    host = f" The host was busy: {first.starved}." if first.starved else ""
    return f"The first attempt's verdict was {first.verdict}: {brief(first.why).rstrip('.')}.{host}"


def notes(run: RunResult | RunSummary) -> Iterator[str]:
    """Yield the notes on the final power cut, unchecked files, distinct repairs and untested deletes."""
    if run.failed_only_after_cut:
        yield PASSED_BEFORE_CUT
    if run.state.preparation.final_cut_omitted:
        yield f"Acked omitted the final power cut, because {run.state.preparation.final_cut_omitted}"
    yield from run.unchecked_files
    times_ns = defaultdict(list)
    for repair in run.state.incidents.repairs:
        times_ns[repair.node, repair.what].append(repair.at_ns)
    for (node, what), (first_ns, *later_ns) in times_ns.items():
        again = f" and {plural(len(later_ns), 'more time')}" if later_ns else ""
        yield f"the adapter repaired {node} at {first_ns / 1e9:.3f} s{again}: {what}"
    if run.acknowledged and not run.deletes:
        yield "no delete was tested"


def storage_limits(runs: Iterable[RunResult | RunSummary]) -> list[str]:
    """Return a sentence for each distinct guarantee that does not cover all storage faults.

    If the runs have different guarantees, each sentence starts with the systems to which it applies.
    """
    systems = defaultdict[str, set[str]](set)
    for run in runs:
        if run.guarantees:
            systems[_storage_limit(run.guarantees.storage, replicated=run.nodes != 1)].add(run.system)
    limits = [sentence for sentence in systems if sentence]
    if len(systems) == 1:
        return limits
    return [f"{', '.join(sorted(systems[sentence]))}: {sentence}" for sentence in limits]


def _storage_limit(storage: StorageRules, *, replicated: bool) -> str:
    """Name only what is not covered, because the mode decides whether the other storage faults are."""
    uncovered = [] if storage.tolerates_damage else ["corrupted data on a disk"]
    if replicated and not storage.tolerates_erasure:
        uncovered.append("an erased disk")
    return f"The guarantee does not cover {' or '.join(uncovered)}." if uncovered else ""


def disk_notes(runs: Sequence[RunResult | RunSummary]) -> Iterator[Span]:
    """Yield a sentence for each way in which the runs' disks were mounted.

    Acked's default is a detail unless a run with it failed, because it may then be the cause.
    """
    by_option = defaultdict[bool, list[RunResult | RunSummary]](list)
    for run in runs:
        if run.state.preparation.auto_da_alloc is not None:
            by_option[run.state.preparation.auto_da_alloc].append(run)
    for auto_da_alloc, alike in sorted(by_option.items()):
        has_failure = any(run.verdict is Verdict.FAILED for run in alike)
        scope = f" of {first_few([run.name for run in alike])}" if len(by_option) > 1 else ""
        sentence = f"The disk model{scope} was {_DISK_MODELS[auto_da_alloc]}."
        yield Span(sentence, level=Level.summary_if(auto_da_alloc or has_failure))


def partial_writes(run: RunResult | RunSummary) -> Iterator[Span]:
    """Yield the counts of a run's torn and short writes, which are details, and say if it lacked them."""
    writes = run.state.postmortem.partial_writes
    if writes is None:
        return
    if writes.torn is not None:
        yield Span(f"Power cuts tore {plural(writes.torn, 'write')}.", level=Level.DETAIL)
    if writes.short is not None:
        yield Span(f"Full disks visibly shortened {plural(writes.short, 'write')}.", level=Level.DETAIL)
    for sentence in (*confidence.missing_torn_writes([run]), *confidence.missing_short_writes([run])):
        yield Span(sentence, level=Level.summary_if(writes.intended))


def background_work(run: RunResult | RunSummary) -> str:
    """Return the counts of the servers' background work, or "" if they did none."""
    tally = run.state.workload.background
    if tally is None or not tally.counts:
        return ""
    counts = (plural(tally.count(kind), kind) for kind in tally.counted if tally.count(kind))
    return ", ".join(counts)


def saturation(run: RunResult | RunSummary) -> str:
    """Return a note if the harness limited the operation rate, or "" if it did not."""
    if (load := run.state.workload.saturation) is None:
        return ""
    who = "Acked" if load.cpu > 0.5 else "A busy host"
    return (
        f"{who}, not the system, limited the rate to {load.rate:,} operations/s for {load.seconds:.1f} s of "
        f"{run.timing.clients_s:.1f} s. While limited, the clients had a CPU {load.cpu:.0%} of the time. "
        "The latencies include the wait for a CPU."
    )


def losses(result: RunResult | RunSummary) -> str:
    """Describe how many acknowledged writes were lost, and how many of those losses the guarantee permits."""
    if result.lost is None:
        return f"losses {NOT_CHECKED}"
    text = f"{result.lost:,} lost"
    if result.looked_for < result.acknowledged:
        text += f" of {result.looked_for:,} that were checked"
    if result.lost:
        text += f" ({loss_statuses(result)})"
    if missing := sum(restore.missing for restore in result.restores):
        text += f", {missing:,} missing after a restore"
    elif result.restores:
        text += f", restore RPO {seconds(longest_rpo(result.restores).seconds)}"
    return text


def loss_statuses(result: RunResult | RunSummary) -> str:
    """Return a phrase such as "3 permitted, 1 forbidden", or "" if no write was lost."""
    if not result.lost:
        return ""
    if result.expected_no_loss:
        return "none expected"
    permitted = result.permitted or 0
    forbidden = result.forbidden or 0
    unproved = result.lost - permitted - forbidden
    more = f", {unproved:,} inconclusive" if unproved else ""
    return f"{permitted:,} {describe_permission(result.assumed)}, {forbidden:,} forbidden{more}"


def primary_changes(run: RunResult | RunSummary) -> str:
    """Count the failovers and the switchovers of a run, as in "0 failovers" or "1 switchover"."""
    failovers = plural(run.failovers, "failover")
    if not run.switchovers:
        return failovers
    switchovers = plural(run.switchovers, "switchover")
    return f"{failovers}, {switchovers}" if run.failovers else switchovers


def stop(run: RunSummary) -> str:
    """Describe the longest period in which writes stopped."""
    return f"writes stopped for {longest_outage(run)}" if run.timing.outages else longest_outage(run)


def longest_outage(run: RunSummary) -> str:
    """Return the length of the longest outage, or "no outage"."""
    if not run.timing.outages:
        return "no outage"
    longest = max(run.timing.outages, key=lambda outage: (not outage.ended, outage.seconds))
    return f"{'' if longest.ended else 'over '}{longest.seconds:.1f} s"


def preconditions(run: RunResult | RunSummary) -> Iterator[str]:
    """Yield a line for each precondition, which is something that must happen for the run to be conclusive."""
    for fact in run.preconditions:
        if fact.possible:
            yield f"precondition {'met' if fact.met else 'not met'}: {fact.text}"
        else:
            yield f"precondition not possible: {fact.text}"


def left_out(run: RunResult | RunSummary) -> str:
    """Describe the planned faults and promotions that did not happen, or return "" if there are none."""
    faults = dict.fromkeys((*run.faults.skipped, *run.faults.idle))
    parts = []
    for fault in faults:
        if fault in run.faults.partial:
            parts.append(f"the fault '{fault}' happened less often than planned")
        else:
            parts.append(f"the planned fault '{fault}' did not happen")
    if run.faults.waited:
        parts.append("the operator waited for the old primary")
    return ", ".join(parts)


def lost(result: RunResult | RunSummary) -> str:
    """Return the number of lost writes in a short form, for a table."""
    if result.lost is None:
        return NOT_CHECKED
    part = result.looked_for < result.acknowledged
    return f"{result.lost:,} of {result.looked_for:,}" if part else f"{result.lost:,}"


def outages(periods: Sequence[Outage]) -> Iterator[str]:
    """Yield a line for each outage. Outages that never ended come first, followed by the longest."""
    for outage in sorted(periods, key=lambda outage: (outage.ended, -outage.seconds)):
        duration = seconds(outage.seconds)
        faults = "; ".join(outage.faults) or "no fault was active at its start"
        length = f"of {duration}" if outage.ended else f"without an end (over {duration})"
        yield f"outage {length} from {outage.from_ns / 1e9:.3f} s: {faults}"


def rpo(value: Rpo | None) -> str:
    """Format the amount of lost data (RPO), or return a dash if it is unknown."""
    if value is None:
        return "-"
    if not value.operations:
        return "0"
    return f"{plural(value.operations, 'operation')}, {value.bytes:,} bytes, {value.seconds:.2f} s"


def lag(value: Lag) -> str:
    """Return a phrase such as "primary isolated for 0.15 s"."""
    return f"{'primary isolated' if value.isolated else 'replica lagged'} for {seconds(value.seconds)}"


def latency(value: Latency) -> str:
    """Return the percentiles that are known, or a dash."""
    known = (("p50", value.p50), ("p99", value.p99))
    return ", ".join(f"{name} {milliseconds(time_s)}" for name, time_s in known if time_s is not None) or "-"


def seconds(value: float | None) -> str:
    """Return a time in seconds, or a dash."""
    if value is None:
        return "-"
    return f"{value:.3f} s" if 0 < value < 0.005 else f"{value:.2f} s"


def instant(at_ns: int | None) -> str:
    """Return a time since the start of a run, or a dash."""
    return "-" if at_ns is None else f"{at_ns / 1e9:.3f} s"


def describe(event: events.NodeEvent) -> str:
    """Describe an event that a node recorded, omitting the node's name. Return "" if reports hide this event."""
    match event:
        case events.Stored(epoch=epoch, first=first, last=last, medium=medium):
            where = "on disk" if medium is events.Medium.DISK else "in memory"
            return f"has {_entries(epoch, first, last)} {where}"
        case events.Elected(epoch=epoch, cause=cause, heard=heard):
            return f"PRIMARY of epoch {epoch} ({cause}; compared the logs of {', '.join(heard)})"
        case events.SteppedDown(epoch=epoch, reason=reason):
            return f"steps down from epoch {epoch}: {reason}"
        case events.Waiting(reason=reason):
            return f"has no primary: {reason}"
        case events.Truncated(epoch=epoch, first=first, last=last):
            return f"TRUNCATES {_entries(epoch, first, last)}"
        case events.Started(log_epoch=epoch, log_offset=last):
            return f"starts, log ends at {epoch}:{last}" if last else "starts, empty"
        case events.Degraded(in_sync=in_sync):
            return f"DEGRADED to {', '.join(in_sync)}"
        case events.Restored():
            return "fully protected again"
        case events.Damaged(reason=reason):
            return f"finds damaged data: {reason}"
    return ""


def is_routine(event: events.NodeEvent) -> bool:
    """Return whether the event is part of normal operation."""
    return isinstance(event, events.Stored | events.Started | events.Applied)


def _entries(epoch: int, first: int, last: int) -> str:
    return f"{epoch}:{first}" if first == last else f"{epoch}:{first} to {last}"
