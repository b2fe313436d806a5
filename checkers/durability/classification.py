"""Defines the classification of a lost write: permitted, forbidden or unproved, with the reason."""

import enum
from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.copy_lifetimes import Copy
from harness.api import Elected, Permit


class LossStatus(enum.StrEnum):
    """Whether the system's guarantees permit a loss. The most severe status is listed first."""

    FORBIDDEN = "forbidden"
    UNPROVED = "unproved"
    PERMITTED = "permitted"


class ViolationKind(enum.StrEnum):
    """How a forbidden loss came about, as far as the evidence shows."""

    VOTER_HELD = "voter-held-the-write"
    WINNER_HELD = "winner-held-the-write"
    HOLDER_UNHEARD = "holder-not-heard"
    STALE_PRIMARY = "old-primary-went-on"
    OLDER_EPOCH = "older-epoch-survived"
    NOT_IN_STATE = "in-the-log-but-not-in-the-state"
    TOO_FEW_COPIES = "too-few-copies"
    DISKS_LOST = "disks-lost"
    AT_SWITCHOVER = "lost-at-a-switchover"
    NO_FAILOVER = "no-failover"
    COPY_REMAINED = "guaranteed-copy-not-destroyed"


class Classification(Struct, frozen=True, kw_only=True):
    """The status of one lost write, with the reason and the evidence."""

    status: LossStatus
    reason: str
    how: str = ""
    """The `ViolationKind` or the `Permit` as text. Losses with the same value are reported together."""
    holders: tuple[str, ...] = ()
    """The nodes that had the write, and whose copies should have prevented the loss."""
    permit: Permit | None = None
    """The clause of the contract that permits the loss."""
    election: Elected | None = None
    """The election whose winner lacked the write."""
    copies: tuple[Copy, ...] = ()
    """All copies of the write that the nodes reported storing."""
    injections: tuple[int, ...] = ()
    """The ids of the fault injections that explain the loss, with the main cause first."""

    def with_status(self, status: LossStatus, reason: str) -> "Classification":
        """Return this classification with a new status and reason, and with `permit` cleared."""
        return replace(self, status=status, permit=None, reason=reason)


def permitted(permit: Permit, reason: str) -> Classification:
    """Classify a loss as permitted by a clause of the contract."""
    return Classification(
        status=LossStatus.PERMITTED, reason=reason, how=permit.replace("_", "-"), permit=permit
    )


def forbidden(how: ViolationKind, reason: str, holders: Iterable[str] = ()) -> Classification:
    """Classify a loss as a violation."""
    return Classification(
        status=LossStatus.FORBIDDEN, reason=reason, how=how.value, holders=tuple(sorted(holders))
    )


def unproved(reason: str) -> Classification:
    """Classify a loss for which the evidence is inconclusive."""
    return Classification(status=LossStatus.UNPROVED, reason=reason, how="copies-unknown")
