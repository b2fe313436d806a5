"""A small replicated set without a primary. Usage: server.py DIRECTORY OWN_ADDRESS ADDRESS,ADDRESS,...

A request is one line, such as `add 7` or `get`, and the response is one line of JSON. A node acknowledges an
element once a majority has flushed it. Each node also copies the elements that it lacks from the others.
"""

import asyncio
import contextlib
import json
import os
import re
import sys
import zlib
from pathlib import Path

PORT = 7000


class Node:
    """One node, with its elements in memory and in a log."""

    def __init__(self, directory, address, addresses):
        self.address = address
        self.addresses = addresses.split(",")
        self.majority = len(self.addresses) // 2 + 1
        self.copied_from = {address}
        self.elements = set(read_log(Path(directory, "log")))
        # After a failed flush, the old file may have data that can be read but is not on disk.
        self.log = Path(directory, "log.new").open("wb")  # noqa: SIM115 - it stays open
        self.append(self.elements)
        Path(directory, "log.new").replace(Path(directory, "log"))
        os.fsync(os.open(directory, os.O_RDONLY))

    def append(self, elements):
        """Write elements to the log. After a disk error, exit instead of confirming anything else."""
        try:
            for element in elements:
                self.log.write(record_of(element) + b"\n")
            self.log.flush()
            self.sync()
        except OSError as error:
            sys.exit(f"cannot write the log: {error}")
        self.elements.update(elements)

    def sync(self):
        """Make the log durable."""
        os.fsync(self.log.fileno())

    async def answer(self, command, *elements):
        """Return the response to a request. Raises OSError without a majority."""
        match command:
            case "add":
                await self.ask_majority(f"store {elements[0]}")
            case "get":
                return list(set().union(*await self.ask_majority("peek")))
            case "store":
                self.append([int(elements[0])])
            case "peek":
                return list(self.elements)
            case "restored":
                return len(self.copied_from) == len(self.addresses)
        return None

    async def ask_majority(self, request):
        """Send a request to all nodes, and return the first responses of a majority."""
        responses = []
        for response in asyncio.as_completed([ask(address, request) for address in self.addresses]):
            responses += await response
            if len(responses) == self.majority:
                return responses
        raise ConnectionError("no majority answered")

    async def repair(self, address):
        """Copy the elements that only another node has."""
        for elements in await ask(address, "peek"):
            if missing := set(elements) - self.elements:
                self.append(missing)
            self.copied_from.add(address)

    async def serve(self, reader, writer):
        """Handle the one request of a connection."""
        with contextlib.closing(writer), contextlib.suppress(OSError):
            if words := (await reader.readline()).decode().split():
                writer.write(json.dumps(await self.answer(*words)).encode())

    async def run(self):
        """Serve requests and repair the node, until the process is killed."""
        async with await asyncio.start_server(self.serve, self.address, PORT):
            while True:
                await asyncio.sleep(1)
                await asyncio.gather(*map(self.repair, self.addresses))


def record_of(element):
    """Return an element's line in the log, between the key of the set and a checksum."""
    return b"set-0 %d %d" % (element, zlib.crc32(b"%d" % element))


def read_log(path):
    """Yield the elements of all intact records."""
    with contextlib.suppress(FileNotFoundError):
        for record in re.finditer(rb"set-0 (\d+) \d+", path.read_bytes()):
            if record[0] == record_of(int(record[1])):
                yield int(record[1])


async def ask(address, request):
    """Return a list with a node's response, or an empty list if the node does not answer."""
    with contextlib.suppress(OSError, ValueError):
        async with asyncio.timeout(5):
            reader, writer = await asyncio.open_connection(address, PORT)
            with contextlib.closing(writer):
                writer.write(f"{request}\n".encode())
                return [json.loads(await reader.read())]
    return []


if __name__ == "__main__":
    asyncio.run(Node(*sys.argv[1:]).run())
