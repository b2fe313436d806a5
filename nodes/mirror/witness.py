"""The witness keeps one record, and changes it by compare-and-set. This module does no I/O.

The record says who leads, and whether the other side may take over. A side changes the record *before* it takes
over or goes on alone, so only one of the two can happen.
"""

from typing import NamedTuple


class WitnessRecord(NamedTuple):
    """`version` counts all changes. `generation` counts the starts of a primary.

    With `in_sync`, the primary has not gone on alone since the other side was last resynchronised.
    """

    version: int
    generation: int
    primary: str
    in_sync: bool


class WitnessRequest(NamedTuple):
    """What a side sends with each heartbeat. If it `leads`, the request renews its lease.

    `proposal` replaces the record if that is still `expected`. With `force`, the witness does not wait for the
    primary's lease. `acted` is the last record on which the side has acted. `nonce` repeats that of a reply.
    """

    side: str
    leads: bool
    acted: WitnessRecord | None
    nonce: str
    expected: WitnessRecord | None
    proposal: WitnessRecord | None
    force: bool


class WitnessReply(NamedTuple):
    """The record after a request. It is None before the first start, and after the witness lost its disk."""

    record: WitnessRecord | None
    nonce: str


class Witness:
    """The caller must flush `record` before it sends a reply. `nonce` must differ at each start.

    A side may take over once the primary has been silent for `takeover_s`.
    """

    def __init__(self, record: WitnessRecord | None, *, nonce: str, takeover_s: float, now_s: float) -> None:
        self.record = record
        self._nonce = nonce
        self._takeover_s = takeover_s
        self._renewed_s = now_s  # an earlier process may just have renewed a lease
        self._acted: dict[str, WitnessRecord] = {}

    def answer(self, request: WitnessRequest, now_s: float) -> WitnessReply:
        """Carry out a request, however late it comes."""
        if request.nonce == self._nonce:
            if self.record is None:
                self._restore(request)
            if request.proposal and request.expected == self.record and self._is_due(request, now_s):
                self.record = request.proposal
        if self.record and self.record.primary == request.side and (request.leads or request.proposal):
            self._renewed_s = now_s
        return WitnessReply(self.record, self._nonce)

    def _is_due(self, request: WitnessRequest, now_s: float) -> bool:
        if request.force or self.record is None:
            return request.force
        return self.record.primary == request.side or now_s >= self._renewed_s + self._takeover_s

    def _restore(self, request: WitnessRequest) -> None:
        """Recover a lost record from both sides. One side alone may have missed what the other did."""
        if request.acted is not None:
            self._acted[request.side] = request.acted
        if len(self._acted) == 2:
            self.record = max(self._acted.values())
