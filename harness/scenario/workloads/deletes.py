"""Mixes deletes into the workload `append`.

Every fifth append is replaced, so the load and the random choices of a run stay the same. The replacement either
creates a *temporary key*, which is a list with one element, or deletes the oldest such key. The checkers rely on
these rules:

- A temporary key is written once, and no client reads it.
- It is deleted at most once, and only after its write was acknowledged.

A key is not deleted at once, because most bugs can revive only data that a snapshot or a replica has stored.
"""

from msgspec import Struct

from harness.api.generator import Context, Decision, Generator
from harness.api.workload import TEMPORARY
from harness.history.operation import Invocation, Operation, Outcome

_REPLACE_EVERY = 5

_MOST_WAITING = 50
"""The number of keys that wait for their delete grows by one with every second delete, up to this limit."""


class WithDeletes(Struct, frozen=True):
    """A generator that replaces some appends of `child`, and pads its keys to `key_bytes`."""

    child: Generator
    key_bytes: int
    waiting: tuple[str, ...] = ()
    """The temporary keys that may be deleted, oldest first."""
    deletes: int = 0

    def next(self, context: Context) -> tuple[Decision, Generator]:
        """Return the child's decision or its replacement."""
        decision, child = self.child.next(context)
        waiting = self.waiting
        deletes = self.deletes
        if isinstance(decision, Invocation):
            waiting += _created_keys(context.previous)
            if decision.f == "append" and decision.args[1] % _REPLACE_EVERY == _REPLACE_EVERY - 1:
                if len(waiting) > min(deletes // 2, _MOST_WAITING):
                    decision = Invocation(f="delete", args=waiting[:1])
                    waiting = waiting[1:]
                    deletes += 1
                else:
                    value = decision.args[1]
                    key = f"{TEMPORARY}{value}".ljust(self.key_bytes, ".")
                    decision = Invocation(f="append", args=(key, value))
        return decision, WithDeletes(child, self.key_bytes, waiting, deletes)


def _created_keys(operation: Operation | None) -> tuple[str, ...]:
    if operation is None or operation.f != "append" or operation.outcome is not Outcome.OK:
        return ()
    key = operation.args[0]
    return (key,) if key.startswith(TEMPORARY) else ()
