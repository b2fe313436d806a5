import asyncio
import contextlib
import json
from pathlib import Path

from harness import api


class SetSystem(api.LeaderlessSystem):
    ports = {"server": 7000}
    copies = 2  # an acknowledged write is on two nodes
    on_disk = True  # and both have flushed it

    async def start(self, machine):
        server = str(Path(__file__).with_name("server.py"))
        addresses = ",".join(peer.address for peer in self.machines.values())
        await machine.start("server", ["python3", server, machine.directory, machine.address, addresses])

    def client(self, node):
        return SetClient(self.machines[node].address)


class SetClient:
    def __init__(self, address):
        self.address = address

    async def add(self, key, element):
        return await self.send(f"add {element}")

    async def get(self, key):
        return await self.send("get")

    async def send(self, request):
        reader, writer = await asyncio.open_connection(self.address, 7000)
        with contextlib.closing(writer):
            writer.write(f"{request}\n".encode())
            return api.Reply(value=json.loads(await reader.read()))

    async def close(self):
        pass
