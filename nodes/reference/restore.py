"""Creates a node's data directory from a backup: `python -m nodes.reference ... --restore FILE`.

The operator runs this on every member, with the same backup and the same `--above-epoch`, and then starts the
nodes. They form a new cluster, which needs no bootstrap: the IDs of the disks are derived from these two inputs,
so each node can store the same list of members without asking the others.
"""

import hashlib
from dataclasses import replace
from pathlib import Path

from nodes.reference.backup import Backup, BadBackupError
from nodes.reference.effects import Meta
from nodes.reference.files import read_whole
from nodes.reference.host import StoreHost
from nodes.reference.rules import Record, majority
from nodes.reference.server import Exit
from nodes.reference.settings import NodeSettings
from nodes.reference.storage import Storage


def restore_node(
    settings: NodeSettings, directory: Path, host: StoreHost, file: Path, above_epoch: int
) -> Exit:
    """Restore the backup in `file` into a new directory, and return the exit status."""
    if host.files.exists(directory / "meta"):
        host.log(f"{settings.name}: {directory} already contains data; restore into a new directory")
        return Exit.IN_USE
    try:
        backup = Backup.decode(read_whole(host.files, file))
        _write(backup, _first_record(settings, backup, above_epoch), settings, directory, host)
    except BadBackupError as error:
        host.log(f"{settings.name}: {file}: {error}")
        return Exit.DAMAGED
    except OSError as error:
        host.log(f"{settings.name}: the restore failed: {error}")
        return Exit.DISK
    host.log(f"{settings.name}: restored a backup up to entry {backup.index}")
    return Exit.STOPPED


def _first_record(settings: NodeSettings, backup: Backup, above_epoch: int) -> Record:
    """Return the record of the new cluster. With manual failover, the node of its epoch becomes the primary."""
    first_primary = replace(settings, name=(settings.sync_set or settings.data)[0])
    last_epoch, _, _ = backup.history[-1]
    epoch = first_primary.epoch_after(max(last_epoch, above_epoch))
    members = {
        name: hashlib.sha256(f"{backup.source}/{epoch}/{name}".encode()).hexdigest()[:12]
        for name in settings.names
    }
    return Record(epoch=epoch, seq=1, members=members, need=majority(len(members)))


def _write(backup: Backup, record: Record, settings: NodeSettings, directory: Path, host: StoreHost) -> None:
    """Write the record last, so that an interrupted restore leaves a node that cannot vote."""
    identity = record.members[settings.name]
    storage = Storage(directory, settings, files=host.files, identity=identity)
    try:
        if not settings.witness:
            storage.begin_snapshot(backup.index, backup.history)
            storage.snapshot_rows(backup.rows)
            storage.finish_snapshot()
        storage.meta_file.save(Meta(identity=identity, current_epoch=record.epoch, record=record))
        host.files.sync_directory(directory.parent)
        host.markers.add(identity)
    finally:
        storage.close()
