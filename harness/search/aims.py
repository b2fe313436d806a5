"""Turns the modes, faults and planted bug that a user names into the aim of a search."""

import difflib
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from harness import defaults, plugins
from harness.api.contract import Mode
from harness.api.planted_bug import BUG, Bug, HasPlantedBugs
from harness.errors import UsageError
from harness.scenario.planned_faults import in_search
from harness.scenario.scenario_file import LEAST_NODES
from harness.search import crashes
from harness.search.drawn_scenarios import Aim

MOST_NAMES = 20
"""An error message lists up to this many valid names. Of a longer list it shows the `NEAREST`."""
NEAREST = 6


def aim(
    *,
    modes: Sequence[str] = (),
    faults: Sequence[str] = (),
    nodes: int | None = None,
    bug: str | None = None,
    every_crash: bool = False,
) -> Aim:
    """Return the aim for the user's options; raises UsageError for an unknown name.

    A planted bug supplies the defaults. With `every_crash`, only faults that crash a node are allowed.
    """
    kinds = crashes.faults() if every_crash else tuple(in_search())
    option = "--every-crash: --fault" if every_crash else "--fault"
    named = tuple(one_of(name, kinds, option) for name in faults)
    base = Aim() if bug is None else planted(of(bug))
    wanted = tuple(Mode(one_of(name, tuple(Mode), "--mode")) for name in modes) or base.modes
    for mode in wanted or tuple(Mode):
        least, why = LEAST_NODES.get(mode, (1, ""))
        if nodes is not None and nodes < least:
            raise UsageError(f"--nodes {nodes}: too few for {mode}, which needs at least {least}, {why}")
    return replace(
        base,
        modes=wanted,
        faults=named or (() if every_crash else base.faults),
        nodes=base.nodes if nodes is None else nodes,
        every_crash=every_crash,
    )


def planted(bug: Bug) -> Aim:
    """Return the aim that exposes a planted bug: the modes, settings and faults that the bug needs."""
    return Aim(
        modes=bug.where.modes,
        faults=tuple(name for name in bug.needs if name in in_search()),
        nodes=bug.where.nodes,
        settings={**bug.where.settings, BUG: bug.name},
        workload=bug.where.workload,
    )


def of(name: str) -> Bug:
    """Return the planted bug with this name; raises UsageError for an unknown name."""
    known = bugs()
    return known[one_of(name, known, "--bug")]


def bugs(system: str = defaults.SYSTEM) -> Mapping[str, Bug]:
    """Return the planted bugs of a system, by name."""
    maker = plugins.load("acked.systems", system)
    return maker.planted_bugs if isinstance(maker, HasPlantedBugs) else {}


def one_of(name: str, names: Iterable[str], option: str) -> str:
    """Return the name if it is among `names`. Otherwise raise a UsageError that suggests the nearest."""
    if name in (names := tuple(names)):
        return name
    nearest = difflib.get_close_matches(name, names, n=1)
    hint = f"; did you mean {nearest[0]}?" if nearest else ""
    known = f"known: {', '.join(names)}"
    if len(names) > MOST_NAMES:
        some = difflib.get_close_matches(name, names, n=NEAREST, cutoff=0.0)
        known = f"the nearest of {len(names)} are: {', '.join(some)}"
    raise UsageError(f"{option} {name}: unknown name ({known}){hint}")
