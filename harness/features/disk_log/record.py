"""The records and file names under which a run saves the results of its disk log.

The *disk log* records when each block of a node's disk became durable. Acked searches it for the written values,
and *replays* some instants: it rebuilds the disks as they were, restarts the servers, and reads the data.
"""

from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from harness.api.copies import Copy
from harness.history.operation import Int64

CHECK = "disk-log"
DISK_LOG_FILE = "disk_log.json"
REPLAYS = "replays"


class Replay(Struct, frozen=True, kw_only=True):
    """A power cut of all nodes at one instant.

    The nodes `withheld` return only when the others have a primary. In a system without one, they are erased.
    """

    at_ns: Int64
    withheld: tuple[str, ...] = ()


class LossReplay(Struct, frozen=True, kw_only=True):
    """A replay that tests whether some lost writes, given by their ids, were on the disks at its instant."""

    replay: Replay
    writes: tuple[int, ...]


class DiskLog(Struct, frozen=True, kw_only=True):
    """The result of searching the disks' logs, and the replays that followed."""

    until_ns: Int64
    """The logs of all nodes are complete up to this time."""
    must_cover_run: bool = False
    """Whether the run is inconclusive if the logs end before its clients do. The rounds of `combinations` fill a
    time limit instead, so any number of them is a complete test."""
    copies: Mapping[int, tuple[Copy, ...]]
    """The durable copies of each write that was searched for, by the id of its operation."""
    replayable: tuple[int, ...] = ()
    """The suspect writes that a replay could test. The run does not pass unless replays have tested them all."""
    replays: tuple[Replay, ...] = ()
    complete: bool = False
    """False if the run ended before all of `replays`."""
    examines_losses: bool = False
    """Whether the run has lost writes that the log helps to classify. If so, `copies` includes these writes."""
    loss_replays: tuple[LossReplay, ...] = ()
    """These follow `replays`, and continue their numbers. Only the last one can be decisive."""
    losses_complete: bool = False
    """False if the run ended before all of `loss_replays`."""

    @property
    def all_replays(self) -> tuple[Replay, ...]:
        """The replays of both kinds, in the order of their numbers."""
        return (*self.replays, *(loss_replay.replay for loss_replay in self.loss_replays))


def replay_directory(number: int) -> Path:
    """Return where a replay is recorded, relative to the run's directory. Replays are numbered from 1."""
    return Path(REPLAYS, str(number))
