"""Handles the requests that clients and operators send to a node of the reference store.

A request is a JSON object with the field `op`. An answer has the field `ok`. If `ok` is false, `error` gives the
reason, and `sure` is true if the operation definitely did not and will not happen. Only a primary accepts writes.
"""

from typing import Any

from nodes.reference import membership
from nodes.reference import messages as ms
from nodes.reference.backup import CHECKSUM_CHARS, Backup
from nodes.reference.core import BecomeCandidate, BecomePrimary, NodeCore, NodeRole, RoleChange
from nodes.reference.primary import Primary
from nodes.reference.replica import Replica
from nodes.reference.rules import Record, majority
from nodes.reference.settings import MS, Failover
from nodes.reference.state import command_error
from nodes.reference.switchover import Handover

YEAR_2000_NS = 946_684_800 * 1_000_000_000
"""Midnight of 1 January 2000, UTC. A manual promotion derives its epoch (Raft's term) from the time since then."""


class _Refusal(Exception):
    """The node refuses a request and has changed nothing. `details` become fields of the answer."""

    def __init__(self, error: str, **details: Any) -> None:
        super().__init__(error)
        self.details = details


def serve(core: NodeCore, role: NodeRole, number: int, body: dict[str, Any], now: int) -> RoleChange | None:
    """Serve a request. If the request changes the node's role, return the change and let the caller reply."""
    try:
        match body.get("op"):
            case "get":
                _get(core, role, number, body, now)
            case "peek":
                core.reply(number, _peek(core, body.get("keys")))
            case "status":
                core.reply(number, status(core, role, now))
            case "backup":
                core.reply(number, _backup_part(core, role, body.get("checksum", ""), body.get("offset", 0)))
            case "bootstrap" | "promote" if core.stopping:
                raise _Refusal("this node is shutting down")
            case "switchover":
                _switch_over(core, _taking_writes(core, role), number, body.get("to"), now)
            case "remove_member" | "add_member":
                _change_members(core, _taking_writes(core, role), number, body, now)
            case "bootstrap":
                return _bootstrap(core)
            case "promote" if isinstance(role, Primary) and not core.reloading:
                core.reply(number, {"ok": True, "epoch": role.epoch, "node": core.name})
            case "promote":
                return _promote(core, role, force=body.get("force") is True)
            case _:
                _write(core, _taking_writes(core, role), number, body, now)
    except _Refusal as why:
        core.reply(number, {"ok": False, "sure": True, "error": str(why), "node": core.name, **why.details})
    return None


def status(core: NodeCore, role: NodeRole, now: int) -> dict[str, Any]:
    """Return the node's role and progress."""
    record = core.record
    role_name = "witness" if core.settings.witness else type(role).__name__.lower()
    if core.is_removed(core.name):
        role_name = "removed"
    is_joining = record is not None and record.joining == core.name
    in_sync = record.in_sync if record else None
    gave_up = record.gave_up if record else None
    answer: dict[str, Any] = {
        "ok": True,
        "node": core.name,
        "identity": core.meta.identity,
        "epoch": core.meta.current_epoch,
        "role": role_name,
        "log": [core.log.end.epoch, core.log.last],
        "written": core.written,
        "flushed": core.flushed,
        "commit": core.commit,
        "applied": core.applied,
        "member": core.may_vote and not is_joining,
        "in_sync": _list_or_none(in_sync),
        "vouches": core.vouches,
        "gave_up": _list_or_none(gave_up),
        "room": not core.disk_full,
    }
    if isinstance(role, Primary):
        answer["serving"] = role.is_current(now) and not core.reloading
        answer["replicas"] = role.protection.confirmed()
    elif isinstance(role, Replica):
        answer |= {"primary": role.primary, "waits_for": role.waits_for}
    return answer


def _list_or_none(items: tuple[Any, ...] | None) -> list[Any] | None:
    return None if items is None else list(items)


def _not_primary(role: NodeRole) -> _Refusal:
    return _Refusal("not the primary", primary=role.primary if isinstance(role, Replica) else None)


def _taking_writes(core: NodeCore, role: NodeRole) -> Primary:
    if not isinstance(role, Primary):
        raise _not_primary(role)
    if role.handover:
        raise _Refusal(f"not ready: {core.name} is about to step down")
    return role


def _switch_over(core: NodeCore, role: Primary, number: int, to: Any, now: int) -> None:
    if to == core.name or to not in core.settings.data or core.settings.third_site(to):
        raise _Refusal(f"{to!r} is not a replica that can become primary")
    role.handover = Handover(core, now, to, number)


def _change_members(core: NodeCore, role: Primary, number: int, body: dict[str, Any], now: int) -> None:
    name = body.get("name")
    if not isinstance(name, str) or name not in core.settings.data:
        raise _Refusal(f"{name!r} is not a data node of this cluster")
    change = membership.remove_member if body["op"] == "remove_member" else membership.add_member
    if refusal := change(core, role, number, name, now):
        raise _Refusal(refusal)


def _write(core: NodeCore, role: Primary, number: int, body: dict[str, Any], now: int) -> None:
    settings = core.settings
    if error := command_error(body):
        raise _Refusal(error)
    if core.disk_full:
        raise _Refusal("the disk is full")
    if core.log.size_bytes > settings.snapshot_bytes + settings.retain_bytes + settings.backlog_bytes:
        raise _Refusal("too many writes are waiting to be replicated")
    role.write(number, body, now)


def _get(core: NodeCore, role: NodeRole, number: int, body: dict[str, Any], now: int) -> None:
    """Answer a read. A replica answers only if the request allows that, and its lag is within `max_lag_ms`."""
    key = body.get("key")
    bound = body.get("max_lag_ms")
    if not isinstance(key, str) or not isinstance(bound, int | float | None):
        raise _Refusal("get needs a key, and max_lag_ms must be a number")
    if isinstance(role, Primary):
        if not role.is_current(now) or core.reloading:
            raise _Refusal(
                "not ready: the primary has no lease, or has not committed an entry in its epoch yet"
            )
        answer = {"ok": True, "value": core.state.get(key), "node": core.name, "epoch": role.epoch}
        core.reply(number, answer, role.lease_until(now))
        return
    if body.get("replica") is not True or core.settings.witness:
        raise _not_primary(role)
    fresh_ns = role.fresh_ns if isinstance(role, Replica) else None
    lag_ms = None if fresh_ns is None else (now - fresh_ns) / MS
    if core.reloading or (bound is not None and (lag_ms is None or lag_ms > bound)):
        raise _Refusal("too far behind the primary", lag_ms=lag_ms)
    core.reply(number, {"ok": True, "value": core.state.get(key), "node": core.name, "lag_ms": lag_ms})


def _peek(core: NodeCore, keys: Any) -> dict[str, Any]:
    if not isinstance(keys, list) or not all(isinstance(key, str) for key in keys):
        raise _Refusal("peek needs a list of keys")
    if core.reloading:
        raise _Refusal("this node is loading a snapshot")
    return {"ok": True, "value": [core.state.get(key) for key in keys], "node": core.name}


def _backup_part(core: NodeCore, role: NodeRole, checksum: Any, offset: Any) -> dict[str, Any]:
    """Begin a backup if `offset` is 0. Otherwise continue the backup that begins with `checksum`."""
    if not isinstance(checksum, str) or not isinstance(offset, int) or offset < 0:
        raise _Refusal("checksum must be a string, and offset must not be negative")
    if offset == 0:
        core.backup = _new_backup(core, role).encode()
    elif not checksum or not core.backup.startswith(checksum):
        raise _Refusal("the backup was interrupted by a restart or by another backup")
    stop = offset + core.settings.part_bytes
    is_last = stop >= len(core.backup)
    answer = {"ok": True, "value": core.backup[offset:stop], "end": is_last, "node": core.name}
    answer["checksum"] = core.backup[:CHECKSUM_CHARS]
    if is_last:
        core.backup = ""
    return answer


def _new_backup(core: NodeCore, role: NodeRole) -> Backup:
    """Return a backup. After a restart, the state is older than before until the node learns the commit index."""
    if isinstance(role, Primary):
        has_caught_up = core.applied >= role.start
    else:
        has_caught_up = isinstance(role, Replica) and role.fresh_ns is not None
    if core.reloading or not has_caught_up:
        raise _Refusal("this node has not applied the committed entries yet")
    index = core.applied
    history = core.log.ranges_between(1, index)
    return Backup(source=core.meta.identity, index=index, history=history, rows=list(core.state.rows()))


def _bootstrap(core: NodeCore) -> BecomePrimary:
    """Form a new cluster with this node as its primary. All other members must be connected and blank."""
    peers = core.settings.peers
    if core.record is not None or core.settings.witness:
        raise _Refusal("this node already belongs to a cluster, or is a witness")
    if absent := [peer for peer in peers if peer not in core.connected]:
        raise _Refusal(f"not connected to {', '.join(absent)}")
    if taken := [peer for peer in peers if not core.connected[peer].blank]:
        raise _Refusal(f"{', '.join(taken)} already belongs to a cluster")
    members = {core.name: core.meta.identity} | {peer: core.connected[peer].identity for peer in peers}
    epoch = core.settings.epoch_after(core.highest_epoch)
    record = Record(epoch=epoch, seq=1, members=members, need=majority(len(members)))
    return BecomePrimary(epoch, record, "bootstrap")


def _promote(core: NodeCore, role: NodeRole, *, force: bool) -> RoleChange:
    """Return the role change for an operator's request to make this node the primary.

    With `force`, the node becomes primary at once, even if writes are lost. Otherwise, with automatic failover, it
    asks the primary to step down and starts an election. With manual failover, it becomes primary unless its disk
    is new or it was not in sync in degraded mode.
    """
    if core.settings.witness or core.reloading:
        raise _Refusal("a witness, or a node that is loading a snapshot, cannot be primary")
    if force:
        # This node becomes the only member. The other nodes rejoin after they have caught up with it.
        epoch = _operator_epoch(core)
        record = Record(epoch=epoch, seq=1, members={core.name: core.meta.identity}, need=1)
        core.commit = core.log.last
        return BecomePrimary(epoch, record, "operator")
    if core.is_removed(core.name):
        raise _Refusal("this node was removed from the cluster")
    if core.settings.failover is not Failover.MANUAL:
        if isinstance(role, Replica) and role.primary is not None:
            core.send(role.primary, ms.StepDown(epoch=core.meta.current_epoch))
        return BecomeCandidate()
    if core.record is None or not core.may_vote:
        raise _Refusal("this node's disk is new, so it lacks the acknowledged writes")
    if core.record.in_sync is not None and core.name not in core.record.in_sync:
        raise _Refusal(
            f"this node may lack writes that {', '.join(core.record.in_sync)} acknowledged in degraded mode"
        )
    return BecomePrimary(_operator_epoch(core), core.record, "operator")


def _operator_epoch(core: NodeCore) -> int:
    """Return the epoch for a promotion without an election, derived from the wall clock.

    Incrementing the last known epoch would be unsafe, because a node that has lost its disk has forgotten which
    epochs it used. If the node reused an epoch, replicas would confuse the old entries with the new ones.
    """
    return core.settings.epoch_after(core.highest_epoch, least=(core.wall_ns() - YEAR_2000_NS) // MS)
