"""The methods `remove_member` and `add_member` of the fault `operate`, for any system with `Membership`.

They are the two halves of the fault `remove-member` with `keep_running`: the first injects it, and the second
heals it. If no step adds the node again, the heal of the first step does.
"""

from collections.abc import Mapping
from weakref import WeakKeyDictionary

from faults.base import LastingFault
from faults.membership import RemoveMember
from harness.api.fault import Evidence, Fault, World, idle

_removals: WeakKeyDictionary[World, dict[tuple[str, ...], RemoveMember]] = WeakKeyDictionary()
"""For each run, the removals that no step has healed yet, by their targets."""


class _Remove(RemoveMember):
    def __init__(self, options: Mapping[str, object]) -> None:
        super().__init__({**options, "keep_running": True})

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        removals = _removals.setdefault(world, {})
        if world.removed.keys().isdisjoint(targets):
            removals[targets] = self
        return await super().inject(world, targets)


class _Add(LastingFault):
    needs = RemoveMember.needs
    effects = ()  # the record of the removal already counts the node as destroyed
    inject_s = RemoveMember.inject_s
    _at_heal = "add_member is not undone"

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        removal = _removals.get(world, {}).pop(targets, None)
        if removal is None or world.removed.keys().isdisjoint(targets):
            return (idle(f"no earlier remove_member has removed {', '.join(targets)}"),)
        return await removal.heal(world, targets)


MEMBER_OPERATIONS: Mapping[str, type[Fault]] = {"remove_member": _Remove, "add_member": _Add}
