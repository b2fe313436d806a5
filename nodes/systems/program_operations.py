"""Gives a system in a YAML file the interfaces `Backups` and `Membership`, through the commands in that file.

The commands run on the nodes, and report success with the exit status 0:

- `take_backup` runs on the node that is backed up, and creates a file or a directory at the path `{backup}`.
- `restore_backup` runs on every node, while the server is down and `{directory}` does not exist. It finds the
  backup at `{backup}`. If it does not create `{directory}`, the node starts as it does after the loss of its disk.
- `remove_member` and `add_member` run on the primary. `{target.node}`, `{target.host}` and so on describe the
  member, which may be that primary. After a failure, the outcome is unknown, and the command runs again. It must
  therefore succeed if the change has already been made.
"""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from harness import api
from harness.api.system import find_primary
from nodes.systems import file_backups

_CHANGE_S = 30.0
_LONGEST_OUTPUT = 300


class ProgramWithEpochs(api.ClientProgram):
    """A client program whose epochs keep increasing after a restore, even if those of the servers do not."""

    def __init__(self, argv: Sequence[str]) -> None:
        super().__init__(argv)
        self.restores = 0
        self._epochs = file_backups.Epochs()

    def convert_epoch(self, epoch: int) -> int:
        """Return the epoch to report for one that the program has given."""
        return self._epochs.convert(self.restores, epoch)

    async def request(self, fields: Mapping[str, Any]) -> api.Reply:
        reply = await super().request(fields)
        return replace(reply, epoch=self.convert_epoch(reply.epoch)) if reply.epoch else reply


class SystemWithCommands(api.System):
    """What the operations need of the adapter for YAML files."""

    _program: ProgramWithEpochs
    _environment: Mapping[str, str]
    """The environment of the server, which the commands receive too."""
    _primary: str
    """The node to which `{primary}` refers."""

    @abstractmethod
    def _command(self, field: str, machine: api.Machine, **more: str) -> list[str]:
        """Return the command in a field of the file for a machine. `more` has further placeholders."""

    @abstractmethod
    def _target(self, node: str) -> dict[str, str]:
        """Return the placeholders that describe a member in the commands of another one."""


class WithBackups(SystemWithCommands, api.Backups):
    """A system whose file has `take_backup` and `restore_backup`."""

    async def take_backup(self, node: str) -> bytes:
        machine = self.machines[node]
        return await file_backups.take(
            machine, lambda path: self._command("take_backup", machine, backup=path), env=self._environment
        )

    async def restore_cluster(self, backup: bytes) -> api.Restore:
        """Restore every node. A failure is a violation only if its output matches `corruption_messages`."""

        async def restore(machine: api.Machine) -> None:
            await file_backups.restore(
                machine,
                backup,
                lambda path: self._command("restore_backup", machine, backup=path),
                rejections=self.corruption_messages,
                env=self._environment,
            )

        await api.together(map(restore, self.machines.values()))
        self._program.restores += 1
        return api.Restore(by="the command `restore_backup`")


class WithMembership(SystemWithCommands, api.Membership):
    """A system whose file has `remove_member` and `add_member`."""

    async def remove_member(self, node: str) -> str:
        return await self._change_members("remove_member", node)

    async def add_member(self, node: str) -> str:
        return await self._change_members("add_member", node)

    async def _change_members(self, field: str, node: str) -> str:
        try:
            # The removal of a primary moves that role without a promotion by Acked.
            self._primary = await find_primary(self)
        except api.NodeError as error:
            raise api.OperationFailed(str(error)) from error
        machine = self.machines[self._primary]
        argv = self._command(field, machine, **self._target(node))
        result = await machine.run(argv, timeout_s=_CHANGE_S, env=self._environment)
        if result.returncode != 0:
            raise api.NodeError(file_backups.describe_failure(machine, argv, result))
        output = " ".join(result.stdout.decode(errors="replace").split())
        return output[:_LONGEST_OUTPUT] or f"`{field}` succeeded on {machine.name}"
