"""Removes a member from the cluster at an operator's request, and adds its machine again as a new member.

A removal replaces the ID of the member's disk in the *record* (`rules.Record`) with `REMOVED`, which matches no
disk. The node then neither votes nor counts as a copy, and the primary ignores it. The numbers of votes and copies
that are required do not change. Every quorum after the change was therefore also a quorum before it, so no joint
consensus is needed. Adding the node replaces `REMOVED` with `AWAITED`. The primary then admits the node as it
admits any node with a new disk: once it has caught up.

The record is not a part of the log, so snapshots and truncations cannot undo a change. Once it is *stable* (see
`replication`), every later election learns it. A request only begins a change, and the operator repeats it until
the answer has `done`.

For example, n1 is the primary of n1, n2 and n3, and is asked to remove itself. It hands over to n2, which gets the
repeated request and proposes the record. n2 answers with `done` once n3 has stored the record and all committed
entries. From then on, writes and elections need both n2 and n3, and the disk of n1 can be erased.
"""

from dataclasses import replace

from nodes.reference.core import NodeCore
from nodes.reference.primary import Primary
from nodes.reference.rules import AWAITED, REMOVED, Ballot, obstacle, protected_index
from nodes.reference.switchover import Handover


def remove_member(core: NodeCore, primary: Primary, request: int, name: str, now: int) -> str | None:
    """Begin to remove `name`, or report the progress. Return the reason instead if the request is refused."""
    protection = primary.protection
    record = protection.record
    if not record.is_removed(name):
        if refusal := _unfinished_change(primary, name, now) or _too_few_remain(core, name):
            return refusal
        if name == core.name:
            return _hand_over(core, primary, request, now)
        primary.feeds[name].stop()
        protection.propose(now, members={**record.members, name: REMOVED}, joining=None)
    confirmed = protection.confirmed()
    is_copied = protection.acknowledgeable(protection.fully_copied(confirmed), confirmed) >= core.commit
    _answer(core, primary, request, done=is_copied and _is_permanent(core, primary, name, now))
    return None


def add_member(core: NodeCore, primary: Primary, request: int, name: str, now: int) -> str | None:
    """Allow a removed node to join, or report the progress. Return the reason instead if that is refused."""
    record = primary.protection.record
    if record.is_removed(name):
        if refusal := _unfinished_change(primary, name, now):
            return refusal
        primary.protection.propose(now, members={**record.members, name: AWAITED})
    _answer(core, primary, request, done=_is_permanent(core, primary, name, now))
    return None


def _unfinished_change(primary: Primary, name: str, now: int) -> str | None:
    """Return why the record cannot be changed for `name` yet, or None. Members change one at a time."""
    record = primary.protection.record
    if not primary.is_current(now) or not primary.protection.stable:
        return "not ready: the primary has no lease, or its list of members is not replicated yet"
    for other, disk in record.members.items():
        if other != name and (disk in (REMOVED, AWAITED) or other == record.joining):
            return f"members change one at a time, and {other} has not joined yet"
    return None


def _too_few_remain(core: NodeCore, name: str) -> str | None:
    """Return why the connected members could not work without `name`, or None if they could."""
    record = core.record
    assert record is not None, "a primary has a record"
    record = replace(record, members={**record.members, name: REMOVED})
    disks = {peer: hello.identity for peer, hello in core.connected.items()}
    disks[core.name] = core.meta.identity
    remaining = {node: disk for node, disk in disks.items() if record.members.get(node) == disk}
    copies = dict.fromkeys(remaining, 1)
    future_primary = min(remaining.keys() & core.settings.data, default=None)
    if future_primary is None or not protected_index(core.settings, future_primary, 1, copies):
        return f"writes could not get their copies without {name}"
    if not core.settings.leased:
        absent = sorted(record.members.keys() - remaining.keys() - {name})
        return (
            f"with manual failover, all other members must be connected: {', '.join(absent)}"
            if absent
            else None
        )
    votes = {node: Ballot(identity=disk, vouches=True, record=record) for node, disk in remaining.items()}
    reason = obstacle(core.settings, votes)
    return f"without {name}, an election {reason}" if reason else None


def _hand_over(core: NodeCore, primary: Primary, request: int, now: int) -> str | None:
    """Begin a switchover to the most advanced replica, which answers the request when it ends."""
    confirmed = primary.protection.confirmed()
    eligible = [peer for peer in confirmed if not core.settings.third_site(peer)]
    if not eligible:
        return "not ready: no replica can take over"
    primary.handover = Handover(core, now, max(eligible, key=confirmed.__getitem__), request)
    return None


def _is_permanent(core: NodeCore, primary: Primary, name: str, now: int) -> bool:
    """Return whether every later primary will know the change of `name`. An operator may promote any member."""
    protection = primary.protection
    record = protection.record
    if core.settings.leased:
        return primary.is_current(now) and protection.stable
    peers = record.members.keys() - {core.name, name}
    return all(primary.feeds[peer].record == record.version for peer in peers)


def _answer(core: NodeCore, primary: Primary, request: int, *, done: bool) -> None:
    record = primary.protection.record
    members = sorted(name for name in record.members if not record.is_removed(name))
    core.reply(request, {"ok": True, "done": done, "members": members, "node": core.name})
