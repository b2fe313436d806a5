"""Faults that imitate the actions of an operator, including mistaken ones.

These faults promote a node, request a switchover, call a method of the system's adapter, or run a failover command
that the user supplies. Such a command is useful if Acked cannot control the machines, as with a managed database.

A fault returns `Evidence`, an observation whose field `shown` says whether it confirms the injection or the heal.
`idle` creates evidence that the fault certainly had no effect. The method `evidence` is called just before the
heal. `OperationFailed` from an adapter counts as a refusal, so the fault is idle. After a `NodeError`, the action
may still have happened.

`effects` tells the checkers what a fault did, and so which losses are permitted. A fault may change it during the
injection. None means that the effects are unknown.
"""

import asyncio
import contextlib
import inspect
import os
import signal
import tempfile
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Annotated, Any, cast

from msgspec import Meta

from faults.base import LastingFault, all_evidence, confirmed
from faults.member_operations import MEMBER_OPERATIONS
from harness import environment
from harness.api.backups import Backups
from harness.api.fault import (
    Draws,
    Effect,
    Evidence,
    Failover,
    Fault,
    NodeError,
    OperationFailed,
    Options,
    Permit,
    Role,
    SettingError,
    System,
    World,
    idle,
    interfaces,
    status_of,
    together,
)
from harness.api.planning import FuzzSpec, InjectionSpec
from harness.masking import Mask
from harness.tasks import cancel_and_wait, polls
from harness.text import suggest

_PROMOTED_S = 10.0
"""How long to wait for a node to receive a promotion, and then to report that it is the primary."""
_POLL_S = 0.05


def _draw_successor(draws: Draws, nodes: int) -> InjectionSpec:
    return InjectionSpec(target=draws.choice(("replica", "holder", "slowest")))


def _draw_injection(draws: Draws, nodes: int) -> InjectionSpec:
    return InjectionSpec(target=_draw_successor(draws, nodes).target, options={"force": draws.chance(0.5)})


class _PromoteOptions(Options, frozen=True):
    force: Annotated[bool, Meta(description="promote the node even if the system would refuse")] = False


class Promote(LastingFault):
    """Makes the target the primary, as an operator would. Healing does not undo the promotion."""

    needs = (interfaces.ManualFailover,)
    in_fuzzing = FuzzSpec(injection=_draw_injection, operated=True, own_target=True)
    _at_heal = "a promotion is not undone"

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._force = _PromoteOptions.read(options).force
        self.effects = (Effect.PROMOTED, Effect.FORCED) if self._force else (Effect.PROMOTED,)

    def target(self) -> str | None:
        return "replica"

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        """Promote the node, and return its status as evidence. The system may refuse the promotion.

        The node must report that it is the primary. If the promotion is forced or the system has no automatic
        failover, it is enough that the node's epoch increases, because the node may be unable to serve requests
        until its replicas reconnect.
        """
        name = _single_target(targets)
        manual = self._force or world.system.contract().failover.kind is Failover.MANUAL
        epoch_before = 0
        if manual:
            _, epoch_before = await _role_and_epoch(world, name)
        system = cast(interfaces.ManualFailover, world.system)
        try:
            await _retry_until_received(world, name, lambda: system.promote(name, force=self._force))
        except OperationFailed as error:
            return (idle(f"{name} was not promoted: {error}", name),)
        async for _ in polls(every_s=_POLL_S, within_s=_PROMOTED_S):
            role, epoch = await _role_and_epoch(world, name)
            if role is Role.PRIMARY:
                return (confirmed(f"{name} reports that it is the primary, epoch {epoch}"),)
            if manual and role is Role.UNKNOWN and epoch > epoch_before:
                return (confirmed(f"{name} has begun epoch {epoch}, and does not serve yet"),)
        what = f"{name} reports that it is {role} after {_PROMOTED_S:g} s"
        return (Evidence(what=what, shown=False),)


class Switchover(LastingFault):
    """Makes the running primary hand over to the target. Healing does not undo the switchover.

    Unlike a promotion, a switchover must not lose writes, unless the system's declared guarantees permit that.
    """

    needs = (interfaces.Switchover,)
    effects: tuple[Effect, ...] = (Effect.SWITCHED_OVER,)
    in_fuzzing = FuzzSpec(injection=_draw_successor, own_target=True, extra=0.25)
    _at_heal = "a switchover is not undone"

    def target(self) -> str | None:
        return "replica"

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        """Request the switchover. If the system chooses another new primary, record that node as the target."""
        name = _single_target(targets)
        nodes = world.system.contract().nodes

        async def primaries() -> set[str]:
            roles = await together(_role_and_epoch(world, node) for node in nodes)
            return {node for node, (role, _) in zip(nodes, roles, strict=True) if role is Role.PRIMARY}

        before = await primaries()
        if not before or name in before:
            return (idle(f"no other node was the primary, so none could hand over to {name}", name),)
        error_suffix = ""
        system = cast(interfaces.Switchover, world.system)
        by = f"by {system.switchover_by}"
        try:
            await system.switch_over(name)
        except OperationFailed as error:
            return (idle(f"there was no switchover to {name}: {error}", name),)
        except NodeError as error:
            error_suffix = f": {error}"
            if Permit.SWITCHOVER_SUFFIX not in world.system.contract().permits:
                self.effects = ()  # the request failed, so a new primary may be the result of a failover
        async for _ in polls(every_s=_POLL_S, within_s=_PROMOTED_S + world.cluster.patience_s / 4):
            new_primaries = await primaries() - before
            if new_primaries:
                break
        else:
            what = f"no node has taken over after the switchover {by}{error_suffix}"
            return (Evidence(what=what, shown=False),)
        successor = name if name in new_primaries else min(new_primaries)
        what = f"{successor} reports that it is the primary, after a switchover {by}{error_suffix}"
        evidence = Evidence(what=what, shown=True, node=successor, remark=by)
        return (evidence,) if successor == name else (evidence, idle(f"{name} was not chosen", name))


_BACKUP_METHODS = ("back_up", "restore_backup")
"""The methods for which Acked prepares as it does for the faults `backup` and `restore`."""


class _OperateOptions(Options, frozen=True):
    method: Annotated[str, Meta(description="the name of the method")]
    args: Annotated[Mapping[str, Any], Meta(description="the keyword arguments of the method")] = {}
    within_s: Annotated[float, Meta(ge=30, lt=3600, description="how long the method may take")] = 30


def _describe_unknown_method(system: System, method: str, allowed: Collection[str]) -> str:
    unknown = f"{system.name} has no method {method!r}"
    if allowed:
        unknown += f"{suggest(method, allowed) or ';'} allowed: {', '.join(allowed)}"
    else:
        unknown += ", and declares none for `operate`"
    if isinstance(system, interfaces.Membership):
        advice = "To replace a member, use the fault remove-member"
    else:
        advice = "To replace a node with an empty one, use the fault disk-loss"
    if isinstance(system, Backups):
        advice += ". To restore the whole cluster, use the faults backup and restore"
    return f"{unknown}. {advice}. Run `acked list faults` to see all faults"


class Operate(LastingFault):
    """Calls a method of the system's adapter once for each target, to imitate an action of an operator.

    `Maintenance.operations` declares the effects of each method, such as killing a server. If the method is not
    listed there, any violation that it might have caused is reported as inconclusive. Healing does not undo the
    action.

    Each system that supports the fault `remove-member` has the methods `remove_member` and `add_member`. The first
    injects that fault with `keep_running`, and the second heals it.
    """

    def __init__(self, options: Mapping[str, Any]) -> None:
        parsed = _OperateOptions.read(options)
        self._method = parsed.method
        self._args = parsed.args
        self.inject_s = parsed.within_s
        self._at_heal = f"{parsed.method} is not undone"
        self._member_change: Fault | None = None

    def bind(self, system: System) -> None:
        """Raise SettingError if the system lacks the method, or if the method does not accept the arguments."""
        listed = system.operations if isinstance(system, interfaces.Maintenance) else {}
        member_changes = MEMBER_OPERATIONS if isinstance(system, interfaces.Membership) else {}
        method = getattr(system, self._method, None)
        # The methods of `Backups` pass the backup itself, which a step can neither keep nor give.
        is_internal = self._method.startswith("_") or (
            isinstance(system, Backups) and hasattr(Backups, self._method)
        )
        if is_internal or not inspect.iscoroutinefunction(method):
            allowed = (*listed, *member_changes)
            raise SettingError("method", _describe_unknown_method(system, self._method, allowed))
        try:
            inspect.signature(method).bind("node", **self._args)
        except TypeError as error:
            raise SettingError("args", f"{self._method}: {error}") from error
        self.effects = listed.get(self._method)
        if isinstance(system, Backups) and self._method in _BACKUP_METHODS:
            self.needs = (Backups,)
        if self._method in member_changes:
            change = member_changes[self._method]({})
            change.bind(system)
            self._member_change = change
            self.effects = change.effects
            self.needs = change.needs
            self.inject_s = max(self.inject_s, change.inject_s)

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        if self._member_change:
            return await self._member_change.inject(world, targets)
        return await all_evidence(self._call(world.system, name) for name in targets)

    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        if self._member_change:
            return await self._member_change.heal(world, targets)
        return await super().heal(world, targets)

    async def _call(self, system: System, name: str) -> tuple[Evidence, ...]:
        try:
            observed = await getattr(system, self._method)(name, **self._args)
        except OperationFailed as error:
            return (idle(f"{self._method} did nothing on {name}: {error}", name),)
        if isinstance(observed, tuple) and all(isinstance(item, Evidence) for item in observed):
            return observed
        observations = observed if isinstance(observed, Mapping) else {name: observed}
        if observations and all(isinstance(text, str) and text for text in observations.values()):
            return tuple(
                Evidence(what=f"{node}: {text}", shown=True, node=node) for node, text in observations.items()
            )
        what = f"{self._method} returned no description of what it observed on {name}"
        return (Evidence(what=what, shown=False),)


def _single_target(targets: tuple[str, ...]) -> str:
    if len(targets) != 1:
        raise NodeError(f"a promotion needs one target, not {len(targets)}: {', '.join(targets) or 'none'}")
    return targets[0]


async def _retry_until_received(world: World, name: str, promote: Callable[[], Awaitable[None]]) -> None:
    """Retry a promotion for up to `_PROMOTED_S` while the node is unreachable, since it may still be starting."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + _PROMOTED_S
    # Once the node reports a role, it is reachable, so the error of the next attempt is final.
    answers = False
    while True:
        try:
            return await promote()
        except NodeError, OperationFailed:
            if answers or loop.time() >= deadline_s:
                raise
        role, _ = await _role_and_epoch(world, name)
        if role is Role.PRIMARY:  # the promotion succeeded, but the reply did not arrive
            return None
        answers = role is not Role.UNKNOWN
        if not answers:
            await asyncio.sleep(_POLL_S)


async def _role_and_epoch(world: World, name: str) -> tuple[Role, int]:
    try:
        status = await status_of(world.system, name)
    except NodeError:
        return Role.UNKNOWN, 0
    return status.role, status.epoch


_POLL_COMMAND_S = 0.1
_TAIL_BYTES = 4096


class _Options(Options, frozen=True):
    command: Annotated[list[str | int], Meta(description="the program and its arguments")]
    within_s: Annotated[float, Meta(gt=0, lt=86_400, description="how long the failover may take")] = 120


class FailoverCommand(Fault):
    """Runs `command` on the harness's host, and expects a different server to take over within `within_s`.

    The failover counts only if the server's identity (`ManagedService.identity`) changes, whatever the command's
    exit code. Healing kills the command if it is still running, but does not undo the failover.
    """

    needs = (interfaces.ManagedService,)
    effects = (Effect.FAILED_OVER,)

    def __init__(self, options: Mapping[str, Any]) -> None:
        parsed = _Options.read(options)
        if not parsed.command:
            raise SettingError("command", "command must be a list of words, such as [./failover.sh, db1]")
        self._within_s = parsed.within_s
        self._argv = [str(word) for word in parsed.command]
        self._outcome = "the command is still running"
        self._takeover: str | None = None
        self._tasks: list[asyncio.Task[None]] = []
        """The task that runs the command, and the task that watches the server's identity, in that order."""

    def target(self) -> str | None:
        return "n1"

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        system = cast(interfaces.ManagedService, world.system)
        before = await system.identity(targets[0])
        again = await system.identity(targets[0])
        if again != before:
            raise NodeError(f"the server's identity changed from {before} to {again} before any failover")
        jobs = (self._run(), self._watch(system, targets[0], before))
        self._tasks = [asyncio.create_task(job) for job in jobs]
        return ()

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        limit = f"within {self._within_s:g} s" if self._tasks[1].done() else "before the injection ended"
        seen = self._takeover or f"no other server took over {limit} (a restart is not a failover)"
        return (Evidence(what=f"{seen}; {self._outcome}", shown=self._takeover is not None),)

    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        for error in [await cancel_and_wait(task) for task in self._tasks]:
            if error is not None:
                raise error
        return (confirmed("a failover is not undone"),)

    async def _run(self) -> None:
        # Use a file, because reading a pipe would hang if the command started a server that inherited the pipe.
        with tempfile.TemporaryFile() as output:
            try:
                process = await asyncio.create_subprocess_exec(
                    *self._argv,
                    stdin=asyncio.subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    env=environment.read_original(),
                    start_new_session=True,
                )
            except OSError as error:
                self._outcome = f"{self._argv[0]} cannot be started: {error.strerror}"
                return
            try:
                self._outcome = f"the command exited with {await process.wait()}"
            except asyncio.CancelledError:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                await process.wait()
                raise
            if process.returncode:
                output.seek(max(0, output.seek(0, os.SEEK_END) - _TAIL_BYTES))
                tail = Mask(self._argv).text(output.read(_TAIL_BYTES).decode(errors="replace"))
                self._outcome += f": {tail.strip()[-300:]}"

    async def _watch(self, system: interfaces.ManagedService, node: str, before: str) -> None:
        loop = asyncio.get_running_loop()
        began = loop.time()
        while self._takeover is None and loop.time() - began < self._within_s:
            await asyncio.sleep(_POLL_COMMAND_S)
            with contextlib.suppress(NodeError):  # no server accepts writes yet
                if (now := await system.identity(node)) != before:
                    self._takeover = f"server {now} replaced {before} after {loop.time() - began:.1f} s"
