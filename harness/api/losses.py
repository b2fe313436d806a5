"""The statistics of lost writes."""

from collections.abc import Sequence

from msgspec import Struct

from harness.text import plural

CONSISTENT = "consistent with the mode"


def describe_permission(assumed: int | None) -> str:
    """Return what reports call permitted losses, given how many of them are `Losses.assumed`."""
    return CONSISTENT if assumed else "permitted"


class Lag(Struct, frozen=True, kw_only=True):
    """How long faults kept writes from a replica, until they were healed or the primary crashed."""

    seconds: float
    isolated: bool
    """True if the primary was isolated. Otherwise a replica was slow, unreachable or down."""


class Rpo(Struct, frozen=True, kw_only=True):
    """The lost acknowledged writes: their number, their size, and the time span that they cover.

    If separate faults lost writes at different times, `seconds` is the longest of those spans.
    """

    operations: int = 0
    bytes: int = 0
    seconds: float = 0.0
    lag: Lag | None = None
    """None if no fault hindered the replication during that span, and for a system without a primary."""


class RestoreLosses(Struct, frozen=True, kw_only=True):
    """The acknowledged writes that a restore from a backup did not bring back. No mode accounts for them."""

    missing: int = 0
    """The writes that the restored data had to contain, or all of them if the backup was unusable."""
    rpo: Rpo = Rpo()
    """The writes that followed the backup and the archived log. `seconds` is the time from the first of them to
    the last acknowledgement before the restore."""


def longest_rpo(restores: Sequence[RestoreLosses]) -> Rpo:
    """Return the RPO with the longest span. There must be at least one restore."""
    return max((restore.rpo for restore in restores), key=lambda rpo: (rpo.seconds, rpo.operations))


def with_restores(losses: str, restores: Sequence[RestoreLosses]) -> str:
    """Put a clause about the restores, if there were any, before a clause about the other lost writes."""
    if not restores:
        return losses
    is_complete = not any(restore.rpo.operations or restore.missing for restore in restores)
    return f"{describe_restores(restores)}; {'' if is_complete else 'apart from that, '}{losses}"


def describe_restores(restores: Sequence[RestoreLosses]) -> str:
    """Return a clause about the restores of one or several runs, which gives the longest RPO."""
    subject = "the restore" if len(restores) == 1 else plural(len(restores), "restore")
    if missing := sum(restore.missing for restore in restores):
        return f"{subject} lacked {plural(missing, 'acknowledged write')} that had to be restored"
    rpo = longest_rpo(restores)
    if not rpo.operations:
        return f"{subject} brought back every acknowledged write"
    bound = "" if len(restores) == 1 else "up to "
    later = plural(rpo.operations, "later write")
    return f"{subject} had an RPO of {bound}{rpo.seconds:.2f} s ({later} not restored)"


class Losses(Struct, frozen=True, kw_only=True):
    """How many acknowledged writes are missing from the final state. Each operation counts once."""

    looked_for: int
    """The acknowledged writes whose keys were read at the end of the run."""
    lost: int
    """The missing writes, except those in `restores`."""
    permitted: int = 0
    assumed: int = 0
    """Those of the `permitted` losses for which neither node events nor a disk log show the required copies."""
    forbidden: int = 0
    rpo: Rpo = Rpo()
    restores: tuple[RestoreLosses, ...] = ()
    """One item for each restore that has finished, in time order."""

    @property
    def unproved(self) -> int:
        """The lost writes for which the evidence does not show whether the guarantees permit their loss."""
        return self.lost - self.permitted - self.forbidden
