"""Puts what the probe has measured beside what was promised, in words that all reports share."""

from collections.abc import Iterator, Sequence

from harness.record.batch_result import ProbeAnswer, Section

TITLE = "What an acknowledgement waits for"

_LIMIT = (
    "The probe can refute a promise, not prove it: a server may wait for the wrong flush. Crashes test that."
)
_MORE = (
    "More than the promise is no finding: a node that is stuck in one flush may confirm nothing meanwhile."
)


def section(probes: Sequence[ProbeAnswer]) -> Section:
    """Return a small table for each probe, and then the notes."""
    rows: list[tuple[str, ...]] = []
    for probe in probes:
        for index, each in enumerate(probe.measurement.copies):
            measured = each.behaviour + f" ({each.evidence})" * (each.measured is not None)
            rows.append(("" if index else probe.title, each.copy, each.promise, measured))
    lines = (*conclusions(probes), *notes(probes))
    return Section(TITLE, lines, ("mode", "copy", "promised", "measured"), tuple(rows))


def conclusions(probes: Sequence[ProbeAnswer]) -> Iterator[str]:
    """Say how each system behaves, and when its primary stops waiting."""
    usual = [each for each in probes if probes[1:] and _is_as_promised(each)]
    if usual:
        yield f"Measured as promised: {', '.join(each.title for each in usual)}."
    for each in probes:
        who = f"In {each.title}, this server" if probes[1:] else "This server"
        yield from () if each in usual else [f"{who} {each.measurement.conclusion}."]
        yield from (
            [f"{each.title}: " * bool(probes[1:]) + each.without_replicas] if each.without_replicas else ()
        )


def notes(probes: Sequence[ProbeAnswer]) -> Iterator[str]:
    """Yield what a reader must know about all these measurements, each once."""
    copies = [each for probe in probes for each in probe.measurement.copies]
    yield from dict.fromkeys(f"Not measured: {each.evidence}." for each in copies if each.measured is None)
    yield from dict.fromkeys(f"{each.rstrip('.')}." for probe in probes for each in probe.measurement.caveats)
    yield from [_MORE] if any(each.measurement.exceeds for each in probes) else ()
    yield _LIMIT


def _is_as_promised(probe: ProbeAnswer) -> bool:
    return all(each.measured == each.promised for each in probe.measurement.copies)
