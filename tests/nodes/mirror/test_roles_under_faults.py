"""Tests the failover logic under crashes, partitions and delays. A file is modeled as a set of numbers."""

from collections import deque
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

from nodes.mirror.flush_rules import MirrorMode, PrimaryTerm, Rules
from nodes.mirror.side import CopyState, SavedState, Side, Stream, Witness, WitnessRequest
from tests.support.effort import size

GARBAGE = -1
"""In a file whose repairs are half done."""

SIDES = st.sampled_from("ab")
PAIR, A_TO_WITNESS, B_TO_WITNESS = {"a>b", "b>a"}, {"a>w", "w>a"}, {"b>w", "w>b"}
CUTS = st.sampled_from(
    [
        PAIR,
        PAIR | A_TO_WITNESS,
        PAIR | B_TO_WITNESS,
        *({path} for path in ("a>w", "w>a", "b>w", "w>b", "a>b", "b>a", "a>disk", "b>disk")),
    ]
)
HELD = st.builds(set.union, CUTS, CUTS) | CUTS | st.just(set())
TICKS = st.sampled_from([1, 2, 4, 9, 16, 30])
FAULTS = st.sampled_from(
    ["none"] * 6
    + ["kill", "power", "hang up", "lose messages", "witness"] * 2
    + ["blank witness", "wipe", "flush"]
)
ALL_RULES = (
    Rules(MirrorMode.SYNC),
    Rules(MirrorMode.SYNC, alone_after_s=0.2),
    Rules(MirrorMode.SEMI_SYNC_MEMORY),
    Rules(MirrorMode.SEMI_SYNC_MEMORY, alone_after_s=0.2),
    Rules(MirrorMode.ASYNC),
)


@dataclass
class Link:
    """One connection. What was sent before a break may still arrive."""

    stream: Stream
    down: deque[tuple[str, int, Any]] = field(default_factory=deque)
    up: deque[tuple[int, float, int]] = field(default_factory=deque)
    sent_s: float = 0.0
    flushing: bool = False


@dataclass
class Host:
    """A side's machine, and what its threads keep."""

    side: Side
    saved: SavedState = field(default_factory=SavedState)
    memory: set[int] = field(default_factory=set)
    disk: set[int] = field(default_factory=set)
    asked: tuple[WitnessRequest, float] | None = None
    term: PrimaryTerm | None = None
    position: int = 0
    flushes: dict[int, int] = field(default_factory=dict)
    link: Link | None = None
    followed: Link | None = None


class World:
    """Two sides and a witness. Each tick does what the mirror's threads do, on the paths that are not `held`."""

    def __init__(self, rules: Rules) -> None:
        self.rules, self.now_s, self.numbers = rules, 0.0, count()
        self.hosts = {name: Host(Side(name, rules, SavedState(), 0)) for name in "ab"}
        self.witness = self.new_witness(None)
        self.held: set[str] = set()
        self.requests: list[tuple[WitnessRequest, float]] = []
        self.replies: list[tuple[WitnessRequest, float, Any]] = []
        self.acknowledged: set[int] = set()
        self.given_up: set[int] = set()
        self.hosts["a"].side.force(0)

    def new_witness(self, record: Any) -> Witness:
        nonce = str(next(self.numbers))
        return Witness(record, nonce=nonce, takeover_s=self.rules.takeover_s, now_s=self.now_s)

    def tick(self) -> None:
        self.now_s += self.rules.heartbeat_s
        for name, peer in ("ab", "ba"):
            host = self.hosts[name]
            self.ask(name, host)
            if f"{name}>disk" not in self.held:
                host.saved = host.side.desired
                host.side.saved(host.saved)
            self.lead(name, host, self.hosts[peer])
            self.follow(name, peer, host)
            assert host.side.desired.copy is not CopyState.OLD
        assert sum(host.side.term(self.now_s) is not None for host in self.hosts.values()) <= 1

    def ask(self, name: str, host: Host) -> None:
        if host.asked is None or self.now_s > host.asked[1] + self.rules.lease_s:
            host.asked = host.side.request(self.now_s), self.now_s
            self.requests.append(host.asked)
        for each in [each for each in self.requests if each[0].side == name and f"{name}>w" not in self.held]:
            self.requests.remove(each)
            self.replies.append((*each, self.witness.answer(each[0], self.now_s)))
        for request, asked_s, reply in self.replies if f"w>{name}" not in self.held else ():
            if host.asked and request is host.asked[0]:
                host.side.handle_reply(request, reply, asked_s=asked_s, now_s=self.now_s)
                host.asked = None
        self.replies = self.replies[-20:]

    def lead(self, name: str, host: Host, peer: Host) -> None:
        side, term = host.side, host.side.term(self.now_s)
        if term is not host.term:
            host.term, host.link, host.flushes = term, None, {}
            if term is not None:
                host.disk = set(host.memory)
                side.flushed_for(term, self.now_s)
        if term is None or side.durable is None or side.durable.copy is not CopyState.WHOLE:
            return
        assert GARBAGE not in host.memory
        assert self.rules.mode is MirrorMode.ASYNC or self.acknowledged <= host.memory
        assert not self.given_up & host.memory
        self.stream(name, host, peer, term)
        if not host.flushes:
            host.memory.add(number := next(self.numbers))
            host.disk = set(host.memory)
            host.flushes[position := self.send(host, "flush", number)] = number
            term.begin_flush(position, self.now_s)
        for position, number in list(host.flushes.items()):
            if term.end_flush(position, self.now_s):
                del host.flushes[position]
                self.acknowledge(number, host, peer)

    def acknowledge(self, number: int, host: Host, peer: Host) -> None:
        self.given_up |= self.acknowledged - host.memory
        self.acknowledged.add(number)
        if host.term and host.term.alone:
            assert self.rules.mode is MirrorMode.ASYNC or self.rules.alone_after_s
            assert self.witness.record is None or not self.witness.record.in_sync

    def stream(self, name: str, host: Host, peer: Host, term: PrimaryTerm) -> None:
        record = host.side.desired.acted
        assert record is not None
        connects = host.link is None and f"{name}>{peer.side.name}" not in self.held
        if connects and (stream := peer.side.accept(record, self.now_s)):
            assert not peer.side.is_ahead_of(host.side.saved_mark), "no fault looks like a snapshot"
            peer.side.receive_mark(host.side.saved_mark, self.now_s)
            host.link = peer.followed = Link(stream)
            if host.memory != peer.memory:
                self.send(host, "repair", host.memory | {GARBAGE})
                self.send(host, "repair", set(host.memory))
            term.repaired(self.send(host, "repaired"))
        if (link := host.link) is None:
            return
        link.down.append(("heartbeat", host.position, (self.now_s, host.side.saved_mark)))
        while link.up and f"{peer.side.name}>{name}" not in self.held:
            position, sent_s, mark = link.up.popleft()
            host.side.receive_mark(mark, self.now_s)
            term.renew(sent_s, self.now_s)
            term.confirm(position)
            if term.wants_marker:
                term.mark(self.send(host, "marker"))
        if not link.up and peer.side.stream is not link.stream:
            self.hang_up(host)

    def hang_up(self, host: Host) -> None:
        if host.term and host.link:
            host.term.disconnect()
        host.link = None

    def send(self, host: Host, op: str, value: Any = None) -> int:
        host.position += 1
        if host.link:
            host.link.down.append((op, host.position, value))
        return host.position

    def follow(self, name: str, peer: str, host: Host) -> None:
        side, link = host.side, host.followed
        if link is None or side.stream is not link.stream:
            return
        if self.now_s > link.sent_s + 2 * self.rules.takeover_s > 2 * self.rules.takeover_s or (
            not link.down and self.hosts[peer].link is not link
        ):
            side.stream = None
            return
        disk_works = f"{name}>disk" not in self.held
        if link.flushing and disk_works:
            host.disk, link.flushing = set(host.memory), False
        while link.down and not link.flushing and f"{peer}>{name}" not in self.held:
            op, position, value = link.down[0]
            if op == "heartbeat":
                side.receive_mark(value[1], self.now_s)
                link.sent_s = (
                    value[0] if side.renew_peer_lease(link.stream.generation, self.now_s) else link.sent_s
                )
            elif op == "marker":
                if not disk_works:
                    return
                host.disk = set(host.memory)
                side.end_repairs()
            elif op != "repaired" and not link.stream.marked:
                side.begin_repairs()
            elif op == "flush" and self.rules.mode is MirrorMode.SYNC and not disk_works:
                return
            if op != "heartbeat" and side.durable != side.desired:
                return
            link.down.popleft()
            if op == "repair":
                host.disk = set(value)  # the kernel may write anything back
                host.memory = set(value)
                return
            if op == "flush":
                host.memory.add(value)
                link.flushing = self.rules.mode is not MirrorMode.SYNC
                host.disk = host.disk if link.flushing else set(host.memory)
            link.up.append((position, link.sent_s, side.saved_mark))

    def restart(self, name: str, *, power: bool, wipe: bool) -> None:
        old = self.hosts[name]
        saved = SavedState() if wipe else old.saved.after_power_cut() if power else old.side.desired
        disk = set() if wipe else old.disk
        memory = set(disk) if power or wipe else old.memory
        on_disk = saved if power or wipe else old.saved
        self.hosts[name] = Host(Side(name, self.rules, saved, self.now_s), on_disk, memory, disk)


class Faults(RuleBasedStateMachine):
    """Each step injects a fault and then delays messages. The world asserts the guarantees throughout."""

    @initialize(rules=st.sampled_from(ALL_RULES))
    def start(self, rules: Rules) -> None:
        self.world, self.ruined = World(rules), False
        self.wait(set(), 20)
        assert self.world.acknowledged

    @rule(fault=FAULTS, name=SIDES, held=HELD, ticks=TICKS)
    def inject(self, fault: str, name: str, held: set[str], ticks: int) -> None:
        world, host = self.world, self.world.hosts[name]
        match fault:
            case "kill" | "power" | "wipe":
                world.restart(name, power=fault != "kill", wipe=fault == "wipe")
            case "witness" | "blank witness":
                world.witness = world.new_witness(world.witness.record if fault == "witness" else None)
            case "hang up":
                world.hang_up(host)
            case "lose messages":
                world.requests, world.replies = [], []
            case "flush":
                host.side.flush_failed()
                host.memory = set(host.disk)
        self.ruined |= fault in ("wipe", "flush")
        self.wait(held, ticks)

    def wait(self, held: set[str], ticks: int) -> None:
        self.world.held = held
        for _ in range(ticks):
            self.world.tick()

    def teardown(self) -> None:
        """Writes resume once everything is healed, unless a disk has failed."""
        if hasattr(self, "world"):
            self.wait(set(), 70)
            before = len(self.world.acknowledged)
            self.wait(set(), 10)
            assert self.ruined or len(self.world.acknowledged) > before


TestFaults = Faults.TestCase
TestFaults.settings = settings(max_examples=size(200, 2000), stateful_step_count=12)
