"""The interface of an adapter whose cluster can be restored from a backup.

A backup is a value that Acked keeps in its own memory, where no fault reaches it. An adapter that archives its log
keeps the archive on Acked's host for the same reason.

For example, a backup begins at 2 s, when its source has applied the log up to offset 100. The server then archives
its log up to offset 180, and acknowledges writes up to offset 200. After all nodes are destroyed, the restored
data must contain the writes up to offset 180. The writes from 181 to 200 make up the recovery point objective
(RPO) of the restore.
"""

from abc import abstractmethod

from harness.api.injection import Restore
from harness.plugins import Interface


class Backups(Interface):
    """The cluster can be backed up while it runs, and restored. The faults `backup` and `restore` need this."""

    backups_planned: bool = False
    """Acked sets this before `setup` if a fault needs this interface. Archive the log only in such a run."""

    latest_backup: bytes | None = None
    """Acked keeps the latest result of `take_backup` here."""

    @abstractmethod
    async def take_backup(self, node: str) -> bytes:
        """Back up a running node with the server's own tool, and return the backup, for example as a tar file.

        Raise OperationFailed or NodeError unless the tool reports success. A fault may crash the node meanwhile.
        """

    @abstractmethod
    async def restore_cluster(self, backup: bytes) -> Restore:
        """Restore a result of `take_backup`, and replay the archived log, if there is one.

        All servers are down and all disks are blank. Stop any server that you start, and flush what you have
        restored. Acked then calls `start` for each node, after which the cluster must accept writes in an epoch
        above all earlier ones. Raise OperationFailed if the server's tool rejects the backup or the archive, which
        is a violation. Raise NodeError for any other failure.
        """
