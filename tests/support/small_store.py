"""A replicated list store with a choice of flaws, and its client program, for tests of the probe.

    small_store.py POLICY                                   the client program
    small_store.py POLICY DIRECTORY ADDRESS MEMBERS K       a server, which waits for K replicas

The first member is the primary. These policies are correct:

- `slow` takes 400 ms per write, and handles one write at a time.
- `client-replicates` lets the client send each write to every node.

These policies acknowledge too early:

- `skips-flush` does not flush every tenth write.
- `timer` flushes only every 5 ms, while it holds the write lock.
- `skips-replicas` does not wait for replicas on every tenth write.
- `counts-twice` counts the confirmation of the third node twice.

A policy `group:DESIGN:WHERE` uses group commit. On the nodes that WHERE names (`primary`, `replicas` or
`nowhere`), the end of a flush also acknowledges the writes that arrived during it. These are the designs:

- `append` appends each write at once, and runs one fdatasync at a time.
- `delay` waits 10 ms for more writes, calls fsync, and waits another 30 ms.
- `timer` calls fsync every 20 ms, whether or not anything was written.
- `dsync` collects writes in memory, and writes them with O_DSYNC.
- `preallocated` overwrites a file of zeros, so that a flush needs no commit of the file system's journal.
- `concurrent` starts an fdatasync for each write, even if another one is running.
- `two-files` flushes the log, and then writes and flushes the log's length in a second file.
"""

import asyncio
import json
import os
import sys
from collections import defaultdict
from pathlib import Path

PORT = 7400
_idle = defaultdict(list)


async def ask(address, *request):
    """Send a request over an idle connection or a new one, and return the reply."""
    idle = _idle[address]
    reader, writer = idle.pop() if idle else await asyncio.open_connection(address, PORT, limit=2**24)
    writer.write(json.dumps(request).encode() + b"\n")
    reply = json.loads(await reader.readline())
    idle.append((reader, writer))
    return reply


class Server:
    def __init__(self, policy, directory, address, members, k):
        primary, *replicas = members.split(",")
        self.policy, self.address, self.is_primary = policy, address, address == primary
        forwards = self.is_primary and policy != "client-replicates"
        self.queues = {each: asyncio.Queue() for each in replicas if forwards}
        self.k = int(k) if forwards else 0
        self.lock = asyncio.Lock()
        self.log = os.open(path := Path(directory, "log"), os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        os.fsync(os.open(directory, os.O_RDONLY))
        self.entries = [json.loads(line) for line in path.read_bytes().splitlines()]

    async def append(self, key, element):
        confirmations = asyncio.Semaphore(0)
        async with self.lock:
            await asyncio.sleep(0.4 if self.policy == "slow" else 0)
            os.write(self.log, json.dumps([key, element]).encode() + b"\n")
            tenth = len(self.entries) % 10 == 9
            if self.policy != "timer" and not (self.policy == "skips-flush" and tenth):
                await asyncio.to_thread(os.fdatasync, self.log)
            self.entries.append((key, element))
            for queue in self.queues.values():
                queue.put_nowait((key, element, confirmations))
        for _ in range(0 if self.policy == "skips-replicas" and tenth else self.k):
            await confirmations.acquire()

    async def peek(self, keys):
        return [[element for each, element in self.entries if each == key] for key in keys]

    async def get(self, key):
        return (await self.peek([key]))[0]

    async def status(self):
        return {"role": "primary" if self.is_primary else "replica", "applied": len(self.entries)}

    async def run(self):
        server = await asyncio.start_server(self._serve, self.address, PORT)
        feeds = (self._feed(number, replica) for number, replica in enumerate(self.queues, 2))
        await asyncio.gather(server.serve_forever(), self._flush_on_timer(), *feeds)

    async def _feed(self, number, replica):
        while True:
            key, element, confirmations = await self.queues[replica].get()
            await ask(replica, "append", key, element)
            for _ in range(2 if (self.policy, number) == ("counts-twice", 3) else 1):
                confirmations.release()

    async def _flush_on_timer(self):
        while self.policy == "timer":
            await asyncio.sleep(0.005)
            async with self.lock:
                await asyncio.to_thread(os.fdatasync, self.log)

    async def _serve(self, reader, writer):
        async for line in reader:
            name, *args = json.loads(line)
            writer.write(json.dumps(await getattr(self, name)(*args)).encode() + b"\n")


class GroupCommitServer(Server):
    """A server that sends each write to the replicas without waiting for the earlier ones. It cannot restart."""

    def __init__(self, policy, directory, *args):
        super().__init__(policy, directory, *args)
        _, self.design, where = policy.split(":")
        self.is_faulty = where == ("primary" if self.is_primary else "replicas")
        self.log = os.open(Path(directory, "log"), os.O_WRONLY | os.O_DSYNC * (self.design == "dsync"))
        self.length_file = os.open(Path(directory, "length"), os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        if self.design == "preallocated":
            os.pwrite(self.log, bytes(2**20), 0)
        os.fsync(self.log)
        self.changed, self.tasks = asyncio.Condition(), asyncio.TaskGroup()
        self.unwritten, self.flushed = b"", 0

    async def append(self, key, element, position=None):
        await self._wait_until(lambda: position in (None, len(self.entries)))
        position, confirmations = len(self.entries), asyncio.Semaphore(0)
        self.entries.append((key, element))
        line = json.dumps([key, element]).encode() + b"\n"
        if self.design == "dsync":
            self.unwritten += line
        else:
            os.write(self.log, line)
        if self.design == "concurrent":
            self.tasks.create_task(self._flush())
        for replica in self.queues:
            sending = self.tasks.create_task(ask(replica, "append", key, element, position))
            sending.add_done_callback(lambda _: confirmations.release())
        await self._notify()
        await self._wait_until(lambda: self.flushed > position)
        for _ in range(self.k):
            await confirmations.acquire()

    async def run(self):
        server = await asyncio.start_server(self._serve, self.address, PORT)
        async with self.tasks:
            self.tasks.create_task(server.serve_forever())
            while self.design != "concurrent":
                await self._wait_until(lambda: self.design == "timer" or self.flushed < len(self.entries))
                await asyncio.sleep({"delay": 0.01, "timer": 0.02}.get(self.design, 0))
                await self._flush()

    async def _flush(self):
        covered, batch, self.unwritten = len(self.entries), self.unwritten, b""
        if self.design == "dsync":
            await asyncio.to_thread(os.write, self.log, batch)
        else:
            await asyncio.to_thread(os.fsync if self.design in ("delay", "timer") else os.fdatasync, self.log)
        if self.design == "two-files":
            os.write(self.length_file, b"%d\n" % covered)
            await asyncio.to_thread(os.fdatasync, self.length_file)
        if self.design == "delay":
            await asyncio.sleep(0.03)
        self.flushed = max(self.flushed, len(self.entries) if self.is_faulty else covered)
        await self._notify()

    async def _wait_until(self, predicate):
        async with self.changed:
            await self.changed.wait_for(predicate)

    async def _notify(self):
        async with self.changed:
            self.changed.notify_all()


async def client(policy):
    in_order, servers = asyncio.Lock(), []

    async def call(request):
        servers[:] = request.get("servers", servers)  # reads and writes name only one server
        if request["f"] in ("hello", "close", "form"):
            return None
        message = request["f"], *request.get("args", ())
        if (policy, request["f"]) != ("client-replicates", "append"):
            return await ask(request["server"]["address"], *message)
        async with in_order:
            return (await asyncio.gather(*(ask(each["address"], *message) for each in servers)))[0]

    async def answer(request):
        try:
            result = {"outcome": "ok", "value": await call(request)}
        except (OSError, ValueError) as error:
            result = {"outcome": "info", "error": str(error)}
        print(json.dumps({"id": request["id"], **result}), flush=True)

    loop, requests = asyncio.get_running_loop(), asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(requests), sys.stdin)
    async with asyncio.TaskGroup() as tasks:
        async for line in requests:
            tasks.create_task(answer(json.loads(line)))


if __name__ == "__main__":
    server_class = GroupCommitServer if sys.argv[1].startswith("group:") else Server
    asyncio.run(server_class(*sys.argv[1:]).run() if sys.argv[2:] else client(sys.argv[1]))
