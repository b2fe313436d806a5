"""A small Raft server that stores lists. Usage: server.py CONFIG, a JSON object with the fields of `Config`.

The files are `state` (the term and the vote), `snapshot` and `log`. Clients and peers send one JSON value per
line. Reads go through the log. The setting `bug` enables one of the `BUGS`.
"""

import asyncio
import contextlib
import json
import os
import random
import socket
import sys
import time
import zlib
from pathlib import Path
from typing import NamedTuple

BUGS = {
    "none": "The server is correct.",
    "unsaved-vote": "The term is saved, but the vote is not.",
    "unsaved-term": "Neither the term nor the vote is saved.",
    "unflushed-directory": "The directory is not flushed after a rename.",
    "unflushed-snapshot": "A snapshot is renamed into place before its content is flushed.",
    "early-compaction": "The log is compacted before the snapshot is saved.",
    "longest-log": "A voter compares only the lengths of the logs.",
}


class Config(NamedTuple):
    directory: str
    address: str
    peers: list[str]
    ports: dict[str, int]
    election_ms: int
    snapshot_entries: int
    erased: bool
    """The node was a member before, and has lost its disk."""
    bug: str


def encode(value):
    data = json.dumps(value).encode()
    return b"%08x %s\n" % (zlib.crc32(data), data)


def read_records(name):
    """Yield a file's records up to the first damaged one, which a crash may have left at the end."""
    for line in Path(name).read_bytes().splitlines(keepends=True) if Path(name).exists() else ():
        if line[:8] != b"%08x" % zlib.crc32(line[9:-1]) or not line.endswith(b"\n"):
            return
        yield json.loads(line[9:])


def read_record(name, default):
    """Return a file's only record, or the default if there is no such file. Raises ValueError if it is damaged."""
    (record,) = read_records(name) if Path(name).exists() else [default]
    return record


class Storage:
    """The persistent state. Each method returns when its change is durable. An entry is [term, command]."""

    def __init__(self, config):
        self.bug = config.bug
        os.chdir(config.directory)
        self.term, self.vote, self.may_vote = read_record("state", [0, None, not config.erased])
        index, term, self.lists = read_record("snapshot", [0, 0, {}])
        (self.base, self.base_term), *self.entries = list(read_records("log")) or [[0, 0]]
        self.save_state()
        self.compact(*max((index, term), (self.base, self.base_term)))

    @property
    def last(self):
        return self.base + len(self.entries)

    def term_at(self, index):
        return self.base_term if index == self.base else self.entries[index - self.base - 1][0]

    def replace(self, name, records):
        with Path(f"{name}.new").open("wb", buffering=0) as file:
            write_all(file, records)
            if (name, self.bug) != ("snapshot", "unflushed-snapshot"):
                os.fsync(file.fileno())
        Path(file.name).replace(name)
        if self.bug != "unflushed-directory":
            directory = os.open(".", os.O_RDONLY)
            os.fsync(directory)
            os.close(directory)

    def save_state(self):
        term = 0 if self.bug == "unsaved-term" else self.term
        vote = None if self.bug in ("unsaved-term", "unsaved-vote") else self.vote
        self.replace("state", [[term, vote, self.may_vote]])

    def append(self, entries):
        with Path("log").open("ab", buffering=0) as file:
            write_all(file, entries)
            os.fdatasync(file.fileno())
        self.entries += entries

    def truncate(self, first):
        del self.entries[first - self.base - 1 :]
        with Path("log").open("ab") as file:
            file.truncate(sum(len(encode(record)) for record in [[self.base, self.base_term], *self.entries]))
            os.fsync(file.fileno())

    def compact(self, index, term):
        matches = index <= self.last and self.term_at(index) == term
        self.entries = self.entries[index - self.base :] if matches else []
        self.base, self.base_term = index, term
        self.replace("log", [[index, term], *self.entries])

    def save_snapshot(self, index, term):
        print(f"saving a snapshot at index {index}")
        if self.bug == "early-compaction":
            self.compact(index, term)
        self.replace("snapshot", [[index, term, self.lists]])
        if self.bug != "early-compaction":
            self.compact(index, term)


def write_all(file, records):
    data = b"".join(map(encode, records))
    if file.write(data) != len(data):
        raise OSError("the disk is full")


class Node:
    def __init__(self, config):
        self.config, self.store = config, Storage(config)
        self.majority = (len(config.peers) + 1) // 2 + 1
        self.role, self.applied = "unknown", self.store.base
        self.links, self.waiting, self.queued = {}, {}, []
        self.votes, self.next, self.matched, self.heard = set(), {}, {}, {}
        self.has_work = asyncio.Event()
        self.reset_timer()

    def reset_timer(self):
        self.deadline = time.monotonic() + self.config.election_ms / 1000 * random.uniform(1, 2)

    def send(self, peer, kind, **fields):
        link = self.links.get(peer)
        if link and not link.is_closing() and link.transport.get_write_buffer_size() < 2**20:
            link.write(json.dumps([kind, self.config.address, self.store.term, fields]).encode() + b"\n")

    def become(self, role):
        if role != self.role:
            print(f"{role} in term {self.store.term}")
            for reply in self.waiting.values():
                reply.set_result({"unknown": "no longer the leader"})
            self.role, self.waiting, self.queued = role, {}, []

    def receive(self, kind, peer, term, fields):
        self.heard[peer] = time.monotonic()
        if term > self.store.term:
            self.store.term, self.store.vote = term, None
            self.store.save_state()
            self.become("unknown")
        # An erased node must learn the latest term from a majority before it follows a leader.
        knows_term = self.store.may_vote or len(self.heard) >= self.majority
        if kind == "ask_term" or (term < self.store.term and kind != "term"):
            self.send(peer, "term")
        elif kind != "term" and knows_term:
            getattr(self, f"on_{kind}")(peer, **fields)

    def campaign(self):
        store = self.store
        store.term, store.vote, self.votes = store.term + 1, self.config.address, {self.config.address}
        store.save_state()
        self.become("candidate")
        self.reset_timer()
        for peer in self.config.peers:
            self.send(peer, "ask_vote", last_term=store.term_at(store.last), last=store.last)

    def on_ask_vote(self, peer, last_term, last):
        store = self.store
        is_current = (last_term, last) >= (store.term_at(store.last), store.last)
        if self.config.bug == "longest-log":
            is_current = last >= store.last
        if is_current and store.may_vote and store.vote in (None, peer):
            store.vote = peer
            store.save_state()
            self.reset_timer()
            self.send(peer, "vote")

    def on_vote(self, peer):
        self.votes.add(peer)
        if self.role == "candidate" and len(self.votes) >= self.majority:
            self.become("primary")
            self.next = dict.fromkeys(self.config.peers, self.store.last + 1)
            self.matched = dict.fromkeys(self.config.peers, 0)
            self.heard = dict.fromkeys(self.config.peers, time.monotonic())
            self.queued.append([self.store.term, None])
            self.has_work.set()

    def replicate(self, peer):
        store, previous = self.store, self.next[peer] - 1
        if previous < store.base:
            self.send(
                peer, "snapshot", index=self.applied, term=store.term_at(self.applied), lists=store.lists
            )
            self.next[peer] = self.applied + 1
        else:
            entries = store.entries[previous - store.base :]
            self.send(
                peer,
                "entries",
                after=[previous, store.term_at(previous)],
                entries=entries,
                commit=self.applied,
            )
            self.next[peer] = store.last + 1

    def on_entries(self, peer, after, entries, commit):
        self.become("replica")
        self.reset_timer()
        store, (index, term) = self.store, after
        if index > store.last or (index >= store.base and store.term_at(index) != term):
            self.send(peer, "result", accepted=False, index=self.applied)
            return
        end = index + len(entries)
        while (
            entries
            and index < store.last
            and (index < store.base or store.term_at(index + 1) == entries[0][0])
        ):
            index, entries = index + 1, entries[1:]
        if entries and index < store.last:
            store.truncate(index + 1)
        if entries:
            store.append(entries)
        if not store.may_vote:  # the node now has the leader's whole log, and may have voted in this term
            store.may_vote, store.vote = True, peer
            store.save_state()
        self.send(peer, "result", accepted=True, index=end)
        self.apply(min(commit, end))

    def on_snapshot(self, peer, index, term, lists):
        self.become("replica")
        self.reset_timer()
        if index > self.applied:
            self.store.lists, self.applied = lists, index
            self.store.save_snapshot(index, term)
        self.send(peer, "result", accepted=True, index=index)

    def on_result(self, peer, accepted, index):
        if self.role == "primary" and accepted:
            self.matched[peer] = max(self.matched[peer], index)
            commit = min(self.store.last, sorted([self.store.last, *self.matched.values()])[-self.majority])
            if commit > self.applied and self.store.term_at(commit) == self.store.term:
                self.apply(commit)
        elif self.role == "primary":
            self.next[peer], self.matched[peer] = min(index, self.store.last) + 1, 0

    def apply(self, commit):
        store = self.store
        while self.applied < commit:
            self.applied += 1
            answer = {}
            match store.entries[self.applied - store.base - 1][1]:
                case ["append", key, element]:
                    store.lists.setdefault(key, []).append(element)
                case ["get", key]:
                    answer = {"value": list(store.lists.get(key, []))}
            if reply := self.waiting.pop(self.applied, None):
                reply.set_result(answer)
        if self.applied - store.base >= self.config.snapshot_entries:
            store.save_snapshot(self.applied, store.term_at(self.applied))

    async def run(self):
        election_s = self.config.election_ms / 1000
        while True:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.has_work.wait(), election_s / 8 * random.uniform(0.5, 1))
            self.has_work.clear()
            if self.role == "primary":
                if self.queued:
                    self.store.append(self.queued)
                    self.queued = []
                for peer in self.config.peers:
                    self.replicate(peer)
                if (
                    sum(at > time.monotonic() - 2 * election_s for at in self.heard.values()) + 1
                    < self.majority
                ):
                    self.become("unknown")
                self.reset_timer()
            elif not self.store.may_vote:
                for peer in self.config.peers:
                    self.send(peer, "ask_term")
            elif time.monotonic() > self.deadline:
                self.campaign()

    async def answer(self, command, *arguments):
        store = self.store
        if command == "status":
            return {
                "role": self.role,
                "term": store.term,
                "applied": self.applied,
                "may_vote": store.may_vote,
            }
        if command == "peek":
            return {"value": [store.lists.get(key, []) for key in arguments]}
        if self.role != "primary":
            return {"refused": "not the leader"}
        self.queued.append([store.term, [command, *arguments]])
        reply = self.waiting[store.last + len(self.queued)] = asyncio.get_running_loop().create_future()
        self.has_work.set()
        return await reply

    async def serve_client(self, reader, writer):
        with contextlib.closing(writer):
            if request := await read_line(reader):
                writer.write(json.dumps(await self.answer(*request)).encode())

    async def serve_peer(self, reader, writer):
        with contextlib.closing(writer):
            while message := await read_line(reader):
                self.receive(*message)

    async def connect(self, peer):
        while True:
            with contextlib.suppress(OSError):
                reader, link = await asyncio.wait_for(
                    asyncio.open_connection(peer, self.config.ports["peer"]), 0.3
                )
                with contextlib.closing(link):
                    link.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 500)
                    self.links[peer] = link
                    await reader.read()
            await asyncio.sleep(0.05)


async def read_line(reader):
    """Return the next JSON value, or None if the connection has ended."""
    try:
        return json.loads(await reader.readline())
    except (OSError, ValueError):
        return None


def stop(_loop, context):
    """Exit after an error, because the state in memory may no longer match the disk."""
    print(f"FATAL {context.get('exception') or context['message']!r}")
    os._exit(1)


async def main(config):
    asyncio.get_running_loop().set_exception_handler(stop)
    node = Node(config)
    await asyncio.start_server(node.serve_client, config.address, config.ports["client"])
    await asyncio.start_server(node.serve_peer, config.address, config.ports["peer"], limit=2**26)
    await asyncio.gather(node.run(), *map(node.connect, config.peers))


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    configuration = Config(**json.loads(sys.argv[1]))
    if configuration.bug not in BUGS:
        sys.exit(f"unknown bug {configuration.bug!r}; choose from {', '.join(BUGS)}")
    asyncio.run(main(configuration))
