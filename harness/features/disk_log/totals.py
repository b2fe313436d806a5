"""Adds up the disk logs of a batch."""

from collections.abc import Sequence

from msgspec.structs import replace

from harness.batch.record.records import JournalEntry
from harness.record.batch_result import Tested
from harness.text import first_few, plural


def count_tested(row: Tested, runs: Sequence[JournalEntry]) -> Tested:
    """Count the writes whose copies were measured, and say which of them remain uncertain."""
    with_log = [(run.summary.name, run.summary.on_disks) for run in runs if run.summary.on_disks]
    tallies = [tally for _, tally in with_log if tally.measured]
    limits = []
    # A replay has shown for each other suspect write that it survives, or else its run has a finding.
    if untested := sum(tally.untested for tally in tallies):
        limits.append(f"Acked could not confirm that {plural(untested, 'traced write')} had enough copies.")
    if names := [name for name, tally in with_log if not tally.measured]:
        limits.append(f"The copies on the disks were not measured in {first_few(names, 2)}.")
    return replace(row, count=sum(tally.measured for tally in tallies), limits=tuple(limits))
