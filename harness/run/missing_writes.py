"""Estimates during a run which acknowledged writes are lost, from the answers that the clients get anyway.

A write counts as missing if a later read of the primary lacks it, or if a later epoch acknowledges another write
at or before its offset. A read that shows the write again withdraws the suspicion, because the earlier read may
have been stale. Only the judge can tell, after the final reads, whether a write is lost.
"""

from collections import deque
from collections.abc import Sequence

from msgspec import Struct

from harness.api.workload import Element
from harness.history.operation import Operation

REMEMBERED = 50_000
"""Older writes keep their last state, so that a long run needs no more memory than a short one."""


class _WatchedWrite(Struct, gc=False):
    elements: Sequence[Element]
    return_ns: int
    epoch: int | None
    offset: int | None
    there: bool | None = None


class MissingWrites:
    """Counts the writes that are `missing`, and those that were `found`. Of the others nothing is known.

    With `one_log`, the offsets in replies are positions in one log that all epochs share.
    """

    def __init__(self, *, one_log: bool) -> None:
        self.missing = self.found = 0
        self._one_log = one_log
        self._writes: deque[_WatchedWrite] = deque()
        self._by_key: dict[str, dict[int, _WatchedWrite]] = {}
        self._epoch = self._first_offset = 0

    def acknowledged(self, operation: Operation, elements: Sequence[Element]) -> None:
        """Note an acknowledged write."""
        epoch, offset = operation.epoch, operation.offset
        write = _WatchedWrite(elements, operation.return_ns or 0, epoch, offset)
        self._writes.append(write)
        for key, value in elements:
            self._by_key.setdefault(key, {})[value] = write
        if len(self._writes) > REMEMBERED:
            self._forget(self._writes.popleft())
        if self._one_log and epoch is not None and offset is not None:
            newer = epoch > self._epoch or (epoch == self._epoch and offset < self._first_offset)
            if newer:
                self._epoch, self._first_offset = epoch, offset
            for each in self._writes if newer else (write,):
                if self._replaced(each):
                    self._mark(each, there=False)

    def read(self, key: str, value: object, call_ns: int) -> None:
        """Note what the primary held under a key. A register with another value may have been overwritten."""
        whole = value is None or isinstance(value, list | tuple | set | frozenset)
        values = value if isinstance(value, list | tuple | set | frozenset) else (value,)
        shown = {each for each in values if isinstance(each, int)}
        for element, write in self._by_key.get(key, {}).items():
            there = element in shown
            if there is not write.there and (there or (whole and write.return_ns < call_ns)):
                self._mark(write, there=there)

    def _replaced(self, write: _WatchedWrite) -> bool:
        if write.epoch is None or write.offset is None:
            return False
        return write.epoch < self._epoch and write.offset >= self._first_offset

    def _mark(self, write: _WatchedWrite, *, there: bool) -> None:
        self.found += there - (write.there is True)
        self.missing += (not there) - (write.there is False)
        write.there = there

    def _forget(self, write: _WatchedWrite) -> None:
        for key, value in write.elements:
            if self._by_key.get(key, {}).pop(value, None) and not self._by_key[key]:
                del self._by_key[key]
