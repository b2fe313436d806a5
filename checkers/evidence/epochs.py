"""The tree of epochs: which history each election continued, and which entries it dropped.

An epoch and an offset identify a log entry. A new primary whose log ends at (`log_epoch`, `log_offset`) continues
that history up to this entry. Every follower truncates what the older epoch appended beyond it. So the elections
alone determine which entries the surviving history must contain.

Epoch numbers grow, with one exception. A node that lost its disk has forgotten them. If an operator promotes that
node, it asks no other node, and may reuse an old number. From then on the elections prove nothing.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct

from harness.api import Elected, NodeEvent

ENDLESS = (1 << 62) - 1
"""The reach of an epoch into itself, which includes every entry that it appends."""


class Lineage(Struct, frozen=True, kw_only=True):
    """The elections of a run: the first of each epoch, and the `last` that each node won.

    `rivals` are pairs of primaries of the same epoch. `forgotten` are successive elections of one node in which
    the epoch did not grow.
    """

    elections: Mapping[int, Elected]
    last: Mapping[str, Elected]
    rivals: tuple[tuple[Elected, Elected], ...] = ()
    forgotten: tuple[tuple[Elected, Elected], ...] = ()

    @classmethod
    def of(cls, events: Iterable[NodeEvent]) -> "Lineage":
        """Build the tree from a run's events; the first primary reported for an epoch counts."""
        elections: dict[int, Elected] = {}
        last: dict[str, Elected] = {}
        rivals = []
        forgotten = []
        for event in events:
            if isinstance(event, Elected):
                first = elections.setdefault(event.epoch, event)
                if first.node != event.node:
                    rivals.append((first, event))
                before = last.get(event.node, event)
                if before != event and before.epoch >= event.epoch:
                    forgotten.append((before, event))
                last[event.node] = event
        return cls(elections=elections, last=last, rivals=tuple(rivals), forgotten=tuple(forgotten))

    def reach(self, epoch: int, ancestor: int) -> int | None:
        """Return the offset of the last entry of `ancestor` that the history of `epoch` contains. O(epochs).

        The result is ENDLESS for the epoch itself, and -1 if the history contains nothing of `ancestor`. It is
        None if an election in between was not reported.
        """
        limit = ENDLESS
        while epoch > ancestor:
            election = self.elections.get(epoch)
            if election is None or election.log_epoch >= epoch:
                return None
            epoch, limit = election.log_epoch, election.log_offset
        return limit if epoch == ancestor else -1

    def contains(self, epoch: int, entry_epoch: int, offset: int) -> bool | None:
        """Return whether the history of `epoch` contains an entry, or None if that is unknown."""
        reach = self.reach(epoch, entry_epoch)
        return None if reach is None else offset <= reach

    def chain(self, epoch: int) -> tuple[int, ...]:
        """Return the epochs whose entries the history of `epoch` consists of, newest first."""
        epochs = [epoch]
        while (election := self.elections.get(epochs[-1])) and 0 < election.log_epoch < epochs[-1]:
            epochs.append(election.log_epoch)
        return tuple(epochs)

    @property
    def reliable_below(self) -> int:
        """The first epoch number that a node reused, or ENDLESS. Only lower numbers show the order of events."""
        return min((after.epoch for _, after in self.forgotten), default=ENDLESS)

    def drops(self, entry_epoch: int, offset: int) -> tuple[Elected, ...]:
        """Return the elections of later epochs whose winner lacked the entry, by epoch."""
        return tuple(
            election
            for epoch, election in sorted(self.elections.items())
            if epoch > entry_epoch and self.contains(epoch, entry_epoch, offset) is False
        )

    def dropped_by(self, final_primary_epoch: int, entry_epoch: int, offset: int) -> Elected | None:
        """Return the election that dropped the entry from the history of `final_primary_epoch`.

        That is the final primary's first ancestor after the entry's epoch. The result is None if the surviving
        history contains the entry, is older than the entry, or is unknown.
        """
        if self.contains(final_primary_epoch, entry_epoch, offset) is not False:
            return None
        later = [epoch for epoch in self.chain(final_primary_epoch) if epoch > entry_epoch]
        return self.elections[later[-1]] if later else None
