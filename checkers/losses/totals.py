"""Sums up the lost writes of a run, and picks the losses that get a story.

Most losses leave only a few numbers behind, so memory stays small however many writes a run loses.
"""

from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

import numpy as np
from msgspec.structs import replace

from checkers.evidence.text import rest
from checkers.losses.classification import LossStatus
from checkers.losses.classifier import LostElement
from checkers.losses.story import VERDICTS
from harness.api import Diagnosis, Episode, Finding

STORIES = 10
"""The number of losses that get a story. The others are only counted."""


class _LossGroup:
    """Losses with the same status that came about in the same way."""

    def __init__(self) -> None:
        self.first: list[LostElement] = []
        self.ids, self.epochs, self.offsets = array("q"), array("q"), array("q")


class LossTotals:
    """The totals of some losses of one run."""

    def __init__(self, episodes: Iterable[Episode], losses: Iterable[LostElement]) -> None:
        self._began = {episode.id: episode.from_ns for episode in episodes}
        self._groups: dict[tuple[LossStatus, str], _LossGroup] = defaultdict(_LossGroup)
        self._bytes = 0
        self._acknowledged: dict[int, tuple[int, int]] = {}
        """The times of the first and the last lost acknowledgement of each episode."""
        for loss in losses:
            self._add(loss)

    def counts(self) -> dict[str, int]:
        """Count the lost operations. Each counts once, under the worst status of its elements."""
        counts, counted = {}, np.zeros(0, np.int64)
        for status in LossStatus:
            ids = np.concatenate((counted, *(group.ids for group in self._with(status))))
            new = np.setdiff1d(ids, counted)
            counts[str(status)], counted = len(new), np.concatenate((counted, new))
        return {"lost": len(counted), **counts}

    def rpo(self) -> dict[str, Any]:
        """Return the loss in operations, bytes and seconds.

        The seconds run from the oldest lost acknowledgement to the fault that caused the loss. If the primary kept
        acknowledging during the fault, they run to the last lost acknowledgement.
        """
        ages = [
            max(self._began[episode], last) - first for episode, (first, last) in self._acknowledged.items()
        ]
        return {
            "rpo_operations": self.counts()["lost"],
            "rpo_bytes": self._bytes,
            "rpo_seconds": max(ages, default=0) / 1e9,
        }

    def findings(
        self,
        story: Callable[[LostElement], Finding],
        diagnose: Callable[[LostElement, Sequence[int]], Diagnosis],
        *,
        what: str,
    ) -> Iterator[Finding]:
        """Yield the worst losses as stories, and the others as ranges of offsets under the title `what`.

        `diagnose` gets the first loss of each group, and the ids of the group's operations.
        """
        left = STORIES
        for status in LossStatus:
            for group in self._with(status):
                diagnosis = diagnose(group.first[0], array("q", dict.fromkeys(group.ids)))
                found = list(map(story, group.first[:left]))
                left -= len(found)
                others = islice(zip(group.epochs, group.offsets, strict=True), len(found), None)
                if entries := [entry if min(entry) >= 0 else (None, None) for entry in others]:
                    found.append(rest(VERDICTS[status], f"{what}, {status}", entries))
                yield from (replace(finding, diagnosis=diagnosis) for finding in found)

    def _with(self, status: LossStatus) -> Iterator[_LossGroup]:
        return (group for (each, _), group in self._groups.items() if each is status)

    def _add(self, loss: LostElement) -> None:
        write, group = loss.write, self._groups[loss.classification.status, loss.classification.how]
        if len(group.first) < STORIES:
            group.first.append(loss)
        group.ids.append(write.id)
        group.epochs.append(-1 if write.epoch is None else write.epoch)
        group.offsets.append(-1 if write.offset is None else write.offset)
        self._bytes += write.size_bytes
        if loss.classification.episodes and write.return_ns is not None:
            episode, at_ns = loss.classification.episodes[0], write.return_ns
            first, last = self._acknowledged.get(episode, (at_ns, at_ns))
            self._acknowledged[episode] = (min(first, at_ns), max(last, at_ns))
