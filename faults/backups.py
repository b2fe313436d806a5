"""Faults that take a backup, and that restore the whole cluster from it.

They record only what happened: `Evidence.backed_up` and `Evidence.restore`. The checker `durability` derives from
that which writes the restored data must contain.
"""

from typing import cast

from faults.base import LastingFault
from faults.disk import DiskLoss
from harness.api.backups import Backups
from harness.api.fault import (
    Effect,
    Evidence,
    NodeError,
    OperationFailed,
    WipeableDisk,
    World,
    idle,
)
from harness.api.injection import Restore

_TOOL_S = 240.0
"""How long a backup or a restore may take, even on emulated machines."""


class Backup(LastingFault):
    """Takes a backup of the target under load, and keeps it where no fault can reach it.

    The step ends when the backup does. A backup that fails has no effect, and leaves the previous one in place.
    """

    needs = (Backups,)
    effects = ()
    inject_s = _TOOL_S
    _at_heal = "a backup is kept"

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        if len(targets) != 1:
            raise NodeError(f"a backup needs one target, not {len(targets)}: {', '.join(targets) or 'none'}")
        (name,) = targets
        system = cast(Backups, world.system)
        try:
            backup = await system.take_backup(name)
        except (NodeError, OperationFailed, OSError) as error:
            return (idle(f"the backup of {name} failed: {error}", name),)
        system.latest_backup = backup
        what = f"the backup of {name} reported success, and has {len(backup):,} bytes"
        return (Evidence(what=what, shown=True, node=name, backed_up=True),)


class RestoreCluster(DiskLoss):
    """Destroys the disks of all nodes, and restores the cluster from the latest backup and the archived log.

    The fault heals by itself, which starts the servers. The restored data must contain the writes in the backup
    and in the archived log. Later writes are reported as the RPO of the restore, and are never a violation.
    """

    needs = (WipeableDisk, Backups)
    effects = (Effect.KILLED, Effect.DISK_LOST, Effect.RESTORED)
    inject_s = _TOOL_S
    in_fuzzing = None
    in_matrix = None

    def target(self) -> str | None:
        return "all"

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        system = cast(Backups, world.system)
        if set(targets) != set(world.cluster.machines):
            raise NodeError(f"a restore needs the target `all`, not {', '.join(targets)}")
        if system.latest_backup is None:
            return (idle("there is no backup: inject the fault `backup` first"),)
        destroyed = await super().inject(world, targets)
        try:
            restore = await system.restore_cluster(system.latest_backup)
            what = f"the cluster was restored by {restore.by}"
        except OperationFailed as error:
            what = f"the restore failed: {error}"
            restore = Restore(by="", rejection=str(error) or what)
        return (*destroyed, Evidence(what=what, shown=True, restore=restore))
