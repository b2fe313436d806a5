"""A user's own configuration: how an adapter reads it, what the server makes of it, and why it loses writes.

1. `ConfigurableSystem.read_config` turns the user's files into a `Configuration`, which holds nothing harmful.
2. Acked starts one server with it, by `setup` and `start`, and keeps the reply of `settings` as the
   configuration's `answers`.
3. Each run builds the system with that configuration. The adapter derives mode, contract and timeouts from the
   answers.
4. `risks` explains each loss, and proposes the changes that Acked then tries.

What the probe has measured: the copies for which an acknowledgement waits, beside those that are guaranteed.
"""

import enum
from collections.abc import Mapping, Sequence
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

    The contract guarantees `guaranteed` such copies, and an acknowledgement waited for `measured`. `guarantee` and
    `behaviour` say the same in words. `evidence` counts the writes, or says why nothing was measured.
    The `state` is "missed" if the run should have measured the copy, and "impossible" if its machines can't.
    """

    copy: Copy
    nodes: int
    guaranteed: int
    guarantee: str
    state: Literal["kept", "broken", "missed", "impossible"] = "missed"
    measured: int | None = None
    behaviour: str = "not measured"
    evidence: str = ""


class Measurement(Struct, frozen=True, kw_only=True):
    """The result of one probe. `behaves_as` is None if a copy was not measured, or if no mode is that weak.

    The `caveats` say what else a stall has kept waiting on these machines.
    """

    copies: tuple[MeasuredCopy, ...]
    behaves_as: Mode | None
    caveats: tuple[str, ...] = ()

    @property
    def broken(self) -> frozenset[Copy]:
        """The copies of which there were fewer than guaranteed."""
        return frozenset(each.copy for each in self.copies if each.state == "broken")

    @property
    def exceeds(self) -> bool:
        """Whether an acknowledgement waited for more than is guaranteed."""
        return any((each.measured or 0) > each.guaranteed for each in self.copies)

    @property
    def conclusion(self) -> str:
        """The result in a few words."""
        if self.behaves_as and self.exceeds:
            return f"seems to behave as {self.behaves_as}"
        if self.behaves_as:
            return f"behaves as {self.behaves_as}" + ", with fewer copies than guaranteed" * bool(self.broken)
        if Copy.PRIMARY_DISK in self.broken:
            return "waits for less than any mode guarantees"
        some = any(each.measured is not None for each in self.copies)
        return "was measured only in part" if some else "was not measured"


Fix = Mapping[str, str | int | bool]
"""New values for a scenario's settings, by paths such as `parameters.fsync`."""


class ConfigLine(Struct, frozen=True, omit_defaults=True):
    """An option with its canonical name. `origin` is `file:line`, or else says who chose the value.

    A bare option has the value None. A server may ignore a `loose` option that it does not know.
    """

    name: str
    value: str | None
    origin: str
    loose: bool = False


class ServerSetting(Struct, frozen=True):
    """A setting as the running server shows it. `written` is the text that Acked gave the server, if any."""

    name: str
    value: str
    origin: str
    written: str | None = None

    def __str__(self) -> str:
        return f"{self.name} = {self.value or repr('')} ({self.origin})"


class Configuration(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What Acked keeps of the user's `files`.

    `taken` has the harmless options in their order. `left_out` has only name and origin of the others, and
    `loose` names those among them that a server may ignore.
    `from_host` has the origins of the includes that led to this host's own files, and not to the user's copies.
    `beside` names the files that the user did not name, and that the server reads last.
    `watched` has the options that a rule of the adapter is about. The value is the name of the rule that applies.
    `answers` is empty until a server has been asked.
    """

    files: tuple[str, ...]
    taken: tuple[ConfigLine, ...] = ()
    left_out: Mapping[str, str] = {}
    loose: tuple[str, ...] = ()
    from_host: tuple[str, ...] = ()
    beside: tuple[str, ...] = ()
    watched: tuple[ConfigLine, ...] = ()
    answers: tuple[ServerSetting, ...] = ()


class Deployment(Struct, frozen=True):
    """What Acked has built from a configuration, in sentences.

    `cluster` says which role each node takes. The `warnings` stand beside the verdict: each one names a setting
    with which the user's servers may fare worse than the tested ones.
    """

    cluster: tuple[str, ...]
    warnings: tuple[str, ...]


class Risk(Struct, frozen=True, kw_only=True):
    """A way in which a configuration can lose writes. `effect` is a sentence, and `source` a link that backs it.

    Acked blames the `setting` if one of the `fault_scenarios` loses writes or has too few copies. It quotes the
    first line of a server's log that matches the pattern `log`. That line also blames the setting for any other
    violation, unless it is `routine`. A risk that no run has shown is listed under "Not tested", with the
    `known_issue` of `acked run` that shows it. A risk with a `log` and no `fault_scenarios` is named only where
    its line appears. Acked also blames the setting if the probe finds that a guaranteed copy is missing which the
    setting `skips`.

    `fix` is empty if no setting helps. Acked adds the fixes of the risks that appear once it is in place.
    """

    effect: str
    setting: str = ""
    fault_scenarios: tuple[str, ...] = ()
    skips: tuple[Copy, ...] = ()
    log: str = ""
    routine: bool = False
    fix: Fix = {}
    known_issue: str = ""
    source: str = ""


class Procedure(Struct, frozen=True, kw_only=True):
    """How an operator applies a fix to running servers that have data.

    Each of the `steps` is a sentence that names the nodes, followed by the lines to type. `afterwards` says what
    then blocks or fails. Acked puts both as `#` comments above `text`, into a file with that `suffix`.
    Somebody may skip the comments, so a line that can erase data or stop a replica belongs in a step.
    """

    suffix: str
    text: str
    steps: Sequence[tuple[str, ...]]
    afterwards: Sequence[str]
