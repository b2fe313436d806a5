"""The interface of a role, and the changes of role that a role can ask for.

A role never replaces itself. It returns a `RoleChange`, and the node carries the change out.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from nodes.reference.rules import Record


@dataclass(frozen=True, slots=True)
class BecomeReplica:
    """Follow `primary`, or wait for one. A primary or candidate that gives up says why in `reason`."""

    primary: str | None = None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class BecomeCandidate:
    """Start an election. For `succeeds`, see `messages.AskVote`."""

    succeeds: int = 0


@dataclass(frozen=True, slots=True)
class BecomePrimary:
    """Begin `epoch` with `record`. The `cause` is "election", "operator" or "bootstrap".

    After an election, `voters` maps the other voters to the identities of their disks. Their votes grant the first
    lease, which counts from `asked_ns`, when the candidate requested the votes.
    """

    epoch: int
    record: Record
    cause: str
    voters: Mapping[str, str] = field(default_factory=dict)
    asked_ns: int = 0


RoleChange = BecomeReplica | BecomeCandidate | BecomePrimary


class NodeRole:
    """The events that a primary, a replica and a candidate each handle in their own way, or ignore."""

    def end_batch(self, now: int) -> None:
        """Write, flush, send and acknowledge whatever the last batch of events made possible."""

    def tick(self, now: int) -> RoleChange | None:
        """Do the work that is due."""

    def wake_at(self) -> int:
        """Return when the next `tick` is due."""
        raise NotImplementedError

    def connected(self, peer: str, now: int) -> None:
        """Handle a new connection to `peer`."""

    def disconnected(self, peer: str) -> None:
        """Handle the loss of the connection to `peer`."""
