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
    asyncio.run(Server(*sys.argv[1:]).run() if sys.argv[2:] else client(sys.argv[1]))
