"""What the probe has measured: the copies for which an acknowledgement waits, beside those that are promised."""

import enum
from typing import Literal

from msgspec import Struct

from harness.api.contract import Mode


class Copy(enum.StrEnum):
    """A copy of a write for which an acknowledgement can wait."""

    PRIMARY_DISK = "the primary's disk"
    REPLICA_MEMORY = "a replica's memory"
    REPLICA_DISK = "a replica's disk"


class MeasuredCopy(Struct, frozen=True, kw_only=True):
    """One kind of copy, which `nodes` nodes can have.

    The contract promises `promised` such copies, and an acknowledgement waited for `measured`. `promise` and
    `behaviour` say the same in words. `evidence` counts the writes, or says why nothing was measured.
    The `state` is "missed" if the run should have measured the copy, and "impossible" if its machines can't.
    """

    copy: Copy
    nodes: int
    promised: int
    promise: str
    state: Literal["kept", "broken", "missed", "impossible"] = "missed"
    measured: int | None = None
    behaviour: str = "not measured"
    evidence: str = ""


class Measurement(Struct, frozen=True, kw_only=True):
    """The result of one probe. `behaves_as` is None if a copy was not measured, or if no mode is that weak.

    The `caveats` say what else a hold has kept waiting on these machines.
    """

    copies: tuple[MeasuredCopy, ...]
    behaves_as: Mode | None
    caveats: tuple[str, ...] = ()

    @property
    def broken(self) -> frozenset[Copy]:
        """The copies of which there were fewer than promised."""
        return frozenset(each.copy for each in self.copies if each.state == "broken")

    @property
    def exceeds(self) -> bool:
        """Whether an acknowledgement waited for more than is promised."""
        return any((each.measured or 0) > each.promised for each in self.copies)

    @property
    def conclusion(self) -> str:
        """The result in a few words."""
        if self.behaves_as and self.exceeds:
            return f"seems to behave as {self.behaves_as}"
        if self.behaves_as:
            return f"behaves as {self.behaves_as}" + ", with fewer copies than promised" * bool(self.broken)
        if Copy.PRIMARY_DISK in self.broken:
            return "waits for less than any mode promises"
        some = any(each.measured is not None for each in self.copies)
        return "was measured only in part" if some else "was not measured"
