"""Network probes: the evidence that a link is blocked or open."""

import asyncio
import itertools
from collections.abc import Collection, Iterable, Mapping, Sequence

from faults.base import is_off
from harness.api import CLIENTS, Cloggable, Draws, Evidence, Link, Switch, World, together

_FIRST_S = 0.5
"""How long the first probe of a pair that should be open may take. After each failure twice as many are sent, and
they have twice the time."""

_REOPENED_S = 5.0

_MOST_PROBES = 8
"""How many pairs are probed of each kind: enough to be convincing, few enough for one moment."""

Pair = tuple[str, str]


def pairs(links: Iterable[Link]) -> set[Pair]:
    """Return the pairs of places that these links join, each once; the clients come last in theirs."""
    return {(b, a) if (a == CLIENTS, a) > (b == CLIENTS, b) else (a, b) for a, b in links}


def sample(among: Collection[Pair], *, seed: int = 0) -> Sequence[Pair]:
    """Draw some pairs to probe, always the same ones for the same seed."""
    return sorted(Draws(seed).shuffled(sorted(among))[:_MOST_PROBES])


async def probe_open(world: World, among: set[Pair], *, within_s: float, seed: int = 0) -> dict[Pair, bool]:
    """Probe pairs that should reach each other, until each has answered once or the time is up.

    Pairs that another partition, clog or power cut separates are skipped. Other faults may delay or drop probes,
    so each round sends more probes and waits longer.
    """
    loop = asyncio.get_running_loop()
    end, heard = loop.time() + within_s, dict[Pair, bool]()
    for patience in itertools.count():
        off = {name for name in world.cluster.machines if await is_off(world, name)}
        apart = await _apart(world)
        wanted = sample({p for p in among - apart if off.isdisjoint(p)}, seed=seed)
        silent = [pair for pair in wanted if not heard.get(pair)]
        answers = await together(
            _probe(world, silent, timeout_s=_FIRST_S * 2**patience) for _ in range(2**patience)
        )
        heard |= {pair: any(answer[pair] for answer in answers) for pair in silent}
        if all(heard[pair] for pair in wanted) or loop.time() > end:
            return {pair: heard[pair] for pair in wanted}
    raise AssertionError("the loop returns at its deadline")


async def blocked(
    world: World, claim: str, links: Collection[Link], *, seed: int = 0, timeout_s: float = _FIRST_S
) -> Evidence:
    """Prove that links carry no packets."""
    answers = await _probe(world, sample(pairs(links), seed=seed), timeout_s=timeout_s)
    return evidence(claim, {pair: not answered for pair, answered in answers.items()}, links)


async def reopened(world: World, links: Iterable[Link], *, seed: int = 0) -> Evidence:
    """Prove that links carry packets again, unless other faults still block them."""
    if answered := await probe_open(world, pairs(links), within_s=_REOPENED_S, seed=seed):
        return evidence("open again", answered)
    return Evidence(what="healed; other faults still cut these links", shown=True)


def evidence(claim: str, claims: Mapping[Pair, bool], cut: Collection[Link] = ()) -> Evidence:
    """Return the proof of a claim about pairs, or name the pairs that contradict it. See `Evidence.cut`."""
    against = [pair for pair, holds in claims.items() if not holds]
    if against:
        return Evidence(what=f"pings say otherwise than {claim}: {_listing(against)}", shown=False)
    return Evidence(what=f"{claim}, by pings: {_listing(claims)}", shown=True, cut=tuple(sorted(cut)))


async def _probe(world: World, among: Sequence[Pair], *, timeout_s: float) -> dict[Pair, bool]:
    """Return for each pair whether a probe was answered in time."""
    answers = await together(world.cluster.reach(*pair, timeout_s=timeout_s) for pair in among)
    return dict(zip(among, answers, strict=True))


async def _apart(world: World) -> set[Pair]:
    cluster = world.cluster
    cut = pairs(await cluster.dropped()) if isinstance(cluster, Switch) else set[Pair]()
    return cut | (pairs(await cluster.held()) if isinstance(cluster, Cloggable) else set())


def _listing(among: Collection[Pair]) -> str:
    return ", ".join(f"{a} - {b}" for a, b in among)
