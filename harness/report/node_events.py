"""The wording of node events, which the timeline and the sequence chart share."""

from harness.api import events


def describe(event: events.NodeEvent) -> str:
    """Return what the node did, without the node's name; "" for an event that reports do not show."""
    match event:
        case events.Stored(epoch=epoch, first=first, last=last, medium=medium):
            where = "on disk" if medium is events.Medium.DISK else "in memory"
            return f"has {_entries(epoch, first, last)} {where}"
        case events.Elected(epoch=epoch, cause=cause, heard=heard):
            return f"PRIMARY of epoch {epoch} ({cause}; heard {', '.join(heard)})"
        case events.SteppedDown(epoch=epoch, reason=reason):
            return f"steps down from epoch {epoch}: {reason}"
        case events.Waiting(reason=reason):
            return reason if reason.startswith("waits") else f"waits: {reason}"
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
