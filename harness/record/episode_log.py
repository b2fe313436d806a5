"""The episode file of a run. Each change of an episode appends a JSON line, and the last line wins."""

from pathlib import Path

import msgspec
from msgspec.structs import replace

from harness.api.episode import Episode
from harness.api.observer import Observer
from harness.errors import FolderError
from harness.history import json_lines
from harness.history.spool import LineFile
from harness.masking import Mask


class EpisodeLog:
    """Stores the latest state of each episode, in memory and on disk.

    `record` never raises, because a full disk must not prevent a heal. `error` holds the first failure.
    """

    def __init__(self, file: LineFile, observer: Observer, mask: Mask) -> None:
        self._file = file
        self._observer = observer
        self._mask = mask
        self._newest: dict[int, Episode] = {}
        self.error: FolderError | None = None

    @property
    def episodes(self) -> tuple[Episode, ...]:
        """Return all episodes, in the order of their ids."""
        return tuple(self._newest[id_] for id_ in sorted(self._newest))

    def record(self, episode: Episode) -> None:
        """Store the new state of an episode, with its secrets masked."""
        text = self._mask.text
        episode = replace(
            episode,
            detail=text(episode.detail),
            error=episode.error and text(episode.error),
            injected=tuple(replace(proof, what=text(proof.what)) for proof in episode.injected),
            healed=tuple(replace(proof, what=text(proof.what)) for proof in episode.healed),
        )
        self._newest[episode.id] = episode
        try:
            self._file.append(msgspec.json.encode(episode))
        except FolderError as error:
            self.error = self.error or error
        self._observer.on_episode(episode)


def read(path: Path) -> tuple[Episode, ...]:
    """Return the episodes ordered by id. A torn last line is ignored, and other damage raises DamagedError."""
    newest = {episode.id: episode for _, episode in json_lines.read(path, Episode)}
    return tuple(newest[id_] for id_ in sorted(newest))
