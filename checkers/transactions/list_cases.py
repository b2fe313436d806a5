"""The anomalies of lists that need no cycle search (Kingsbury and Alvaro, 2020)."""

from collections.abc import Iterator

import numpy as np

from checkers.transactions.analysis import Cases, MicroOperation, lost_updates, rows
from checkers.transactions.anomalies import Anomaly
from checkers.transactions.groups import Groups
from checkers.transactions.lists import Lists
from checkers.transactions.lookup import ABSENT, first_of_each, mask
from harness.history.columns.values import Ints, spanned
from harness.history.history import FAIL, OK


def list_cases(lists: Lists) -> Iterator[Cases]:
    """Yield the instances of each anomaly."""
    groups = Groups(lists.txns)
    yield from _duplicates_and_aborted_reads(lists)
    yield _garbage_reads(lists)
    yield _incompatible_orders(lists, groups)
    yield _dirty_updates(lists)
    yield _intermediate_reads(lists, groups)
    future = _future_reads(lists, groups)
    internal = np.union1d(_inconsistent_reads(lists, groups), future)
    yield Cases(Anomaly.INTERNAL, rows(internal), "{0.read}, {0.context}")
    reads = np.setdiff1d(lists.trusted(groups.external_reads()), future, assume_unique=True)
    updates = lost_updates(lists, reads, lists.txns.size[reads])
    yield Cases(Anomaly.LOST_UPDATE, updates, "{0.read}, and {1.txn}, too; both appended to it")
    yield from _missed_appends(lists, groups, set(internal.tolist()))


def _one_per_key(lists: Lists, reads: Ints) -> Ints:
    """Keep one read of each key, because the number of wrong reads depends on which read is believed."""
    return np.sort(reads[first_of_each(lists.txns.key[reads])])


def _duplicates_and_aborted_reads(lists: Lists) -> Iterator[Cases]:
    """A repeated element is an aborted read if failed appends explain it, and otherwise a duplicate."""
    read, element, times = lists.repeats
    key = lists.txns.key[read]
    possible, failed = lists.attempts(key, element)
    duplicated = np.flatnonzero(times > possible + failed)
    duplicated = duplicated[first_of_each(key[duplicated])]
    names = {each: lists.txns.name(code) for each, code in rows(read[duplicated], element[duplicated])}
    yield Cases(
        Anomaly.DUPLICATES,
        rows(read[duplicated]),
        lambda op: f"{op.read}, with {names[op.index]} more than once",
    )
    extra = (times > possible) & (times <= possible + failed)
    reads = np.concatenate((lists.longest[lists.version_key], lists.divergent_read, read[extra]))
    writes = np.concatenate((lists.writer, lists.divergent_writer, lists.aborted(key[extra], element[extra])))
    aborted = np.flatnonzero(lists.failed(writes))
    aborted = aborted[first_of_each(writes[aborted])]
    text = "{0.read}, with {1.value} of {1.txn}, which failed"
    yield Cases(Anomaly.G1A, rows(reads[aborted], writes[aborted]), text)


def _garbage_reads(lists: Lists) -> Cases:
    txns, headless = lists.txns, _without_initial(lists)

    def describe(op: MicroOperation) -> str:
        if op.index in headless:
            return f"{op.read}, without {op.initial}, which was there before"
        codes = txns.shown(op.index)
        writer = lists.written(np.full(len(codes), txns.key[op.index]), codes)
        return f"{op.read}, with {txns.name(int(codes[writer == ABSENT][0]))}, which nobody wrote"

    longest = lists.longest[lists.version_key[lists.writer == ABSENT]]
    reads = np.concatenate((longest, lists.divergent_read[lists.divergent_writer == ABSENT], headless))
    return Cases(Anomaly.GARBAGE, rows(_one_per_key(lists, reads)), describe)


def _without_initial(lists: Lists) -> Ints:
    """Return the reads that do not start with the initial contents of their key."""
    txns = lists.txns
    if txns.held is None:
        return np.zeros(0, np.int64)
    start, held = (column[txns.key[lists.reads]] for column in txns.held)
    short = txns.size[lists.reads] < held
    reads, start, held = lists.reads[~short], start[~short], held[~short]
    differ = txns.elements[spanned(txns.start[reads], held)] != txns.elements[spanned(start, held)]
    return np.union1d(lists.reads[short], np.repeat(reads, held)[differ])


def _incompatible_orders(lists: Lists, groups: Groups) -> Cases:
    """Find divergent reads, and appends that are visible before or without their transaction's previous one."""

    def describe(op: MicroOperation, other: MicroOperation, later: MicroOperation | None = None) -> str:
        if later is None:
            return f"{op.read}, and {other.read}: neither is a prefix of the other"
        return f"{op.read}, though {other.txn} appended {other.value} before {later.value}"

    key, divergent = lists.txns.key, _one_per_key(lists, lists.divergent)
    place, seen = np.full(len(key), len(lists.writer)), np.flatnonzero(lists.writer >= 0)
    place[lists.writer[seen]] = seen
    again = ~groups.is_read & (groups.write_before >= 0)
    first, second = groups.micro[groups.write_before[again]], groups.micro[again]
    swapped = (
        ~lists.distrusted[key[second]] & (lists.outcome[second] != FAIL) & (place[first] > place[second])
    )
    first, second = first[swapped], second[swapped]
    found = rows(divergent, lists.longest[key[divergent]]) + rows(lists.longest[key[first]], first, second)
    return Cases(Anomaly.INCOMPATIBLE_ORDER, found, describe)


def _dirty_updates(lists: Lists) -> Cases:
    key = lists.txns.key
    versions = np.flatnonzero(lists.failed(lists.writer) & ~lists.distrusted[lists.version_key])
    place = np.searchsorted(lists.committed, versions, "right")
    followed = place < len(lists.committed)
    aborted, committed = lists.writer[versions[followed]], lists.chain[place[followed]]
    same = key[aborted] == key[committed]
    found = rows(committed[same], aborted[same], lists.longest[key[aborted[same]]])
    text = "{0.txn} appended {0.value} to {0.key} on top of {1.value} of {1.txn}, which failed: {2.read}"
    return Cases(Anomaly.DIRTY_UPDATE, found, text)


def _intermediate_reads(lists: Lists, groups: Groups) -> Cases:
    txns = lists.txns
    reads = lists.reads[txns.size[lists.reads] > 0]
    write = lists.written(txns.key[reads], txns.elements[txns.start[reads] + txns.size[reads] - 1])
    reads, write = reads[write >= 0], write[write >= 0]
    may_be_last = mask(len(txns.f), np.concatenate((groups.last_writes(), lists.ambiguous)))
    wrong = ~may_be_last[write] & (lists.owner[write] != lists.owner[reads]) & (lists.outcome[write] != FAIL)
    text = "{0.read}, up to {1.value} of {1.txn}, which appended more to it"
    return Cases(Anomaly.G1B, rows(reads[wrong], write[wrong]), text)


def _future_reads(lists: Lists, groups: Groups) -> Ints:
    """Return the external reads that contain a later append of their own transaction."""
    group = groups.by_micro(groups.first)
    ambiguous, seen = mask(len(group), lists.ambiguous), np.flatnonzero(lists.writer >= 0)
    seen = seen[~ambiguous[lists.writer[seen]]]
    earliest = np.full(len(group), len(lists.writer))  # the first index of each group's appends in their list
    np.minimum.at(earliest, group[lists.writer[seen]], seen - lists.base[lists.version_key[seen]])
    reads = groups.external_reads()
    prefixes = np.setdiff1d(reads[lists.outcome[reads] == OK], lists.divergent, assume_unique=True)
    written = lists.divergent_writer >= 0
    divergent, writer = lists.divergent_read[written], lists.divergent_writer[written]
    divergent = divergent[(lists.owner[writer] == lists.owner[divergent]) & ~ambiguous[writer]]
    return np.union1d(
        prefixes[earliest[group[prefixes]] < lists.txns.size[prefixes]], divergent[np.isin(divergent, reads)]
    )


def _inconsistent_reads(lists: Lists, groups: Groups) -> Ints:
    """Return the reads that differ from their transaction's previous read plus its appends since then.

    Without a previous read, a read only has to end with those appends.
    """
    txns, micro = lists.txns, groups.micro
    place = np.flatnonzero(
        groups.is_read & (groups.first < np.arange(len(micro))) & (lists.outcome[micro] == OK)
    )
    before = groups.read_before[place]
    read, earlier, reread = micro[place], micro[before], before >= 0
    size, appends = txns.size[read], groups.writes[place] - np.where(reread, groups.writes[before], 0)
    wrong = np.where(reread, size != txns.size[earlier] + appends, size < appends)
    appends[wrong] = 0
    tail = txns.elements[spanned(txns.start[read] + size - appends, appends)]
    differs = tail != txns.value[micro[spanned(place - appends, appends)]]
    wrong[np.repeat(np.arange(len(read)), appends)[differs]] = True
    # All other reads are prefixes of one list, so their starts agree.
    divergent = mask(len(micro), lists.divergent)
    for index in np.flatnonzero(reread & (divergent[read] | divergent[earlier])):
        prefix = txns.shown(earlier[index])
        wrong[index] |= not np.array_equal(txns.shown(read[index])[: len(prefix)], prefix)
    return read[np.flatnonzero(wrong)]


def _missed_appends(lists: Lists, groups: Groups, internal: set[int]) -> Iterator[Cases]:
    """Find fractured reads and G-cursor. Reads with an `internal` anomaly prove neither."""
    txns, owner, end = lists.txns, lists.owner, len(lists.chain)
    reads = lists.trusted(lists.reads)
    snapshot = np.maximum(txns.size[reads] - groups.by_micro(groups.writes)[reads], 0)  # without own appends
    last, after = lists.neighbours(reads, snapshot)
    # Appends that no read contains get the position `end`, after all others.
    place, following = lists.place.copy(), np.full(len(owner), end)
    place[lists.unseen], following[reads] = end, np.where(after < 0, end, after)
    appender = np.append(owner[lists.chain], ABSENT)

    foreign = (last >= 0) & (appender[last] != owner[reads])
    saw, other, write = lists.fracture_candidates(
        reads[foreign], appender[last[foreign]], lists.trusted(groups.first_reads()), groups.last_writes()
    )
    missed = np.flatnonzero((place[write] >= following[other]) & (appender[following[other]] != owner[other]))
    missed = missed[first_of_each(owner[saw[missed]] * len(txns) + owner[write[missed]])]
    found = rows(saw[missed], other[missed], write[missed])
    text = (
        "{0.read}, with what {2.txn} appended, and {1.key} as {1.value}, "
        "without {2.value}, which {2.txn} appended, too"
    )
    yield Cases(Anomaly.FRACTURED_READ, list(filter(internal.isdisjoint, found)), text)

    own, after = groups.last_write[groups.by_micro(groups.first)[reads]], following[reads]
    late = np.flatnonzero((own >= 0) & (appender[after] != owner[reads]) & (place[own] > after))
    late = late[first_of_each(own[late])]
    found = rows(reads[late], lists.chain[after[late]], own[late])
    text = "{0.read}, and appended {2.value} to it after {1.txn} had appended {1.value}"
    yield Cases(Anomaly.G_CURSOR, list(filter(internal.isdisjoint, found)), text)
