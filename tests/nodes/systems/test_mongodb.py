"""The adapter for MongoDB, with the real driver and a server that gives prepared answers."""

import asyncio
import contextlib
import gc
import socket
import struct
import weakref
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import bson
import pytest

from harness.api import Mode, NodeError, NodeStatus, OperationFailed, Role, SystemConfig
from nodes.systems import mongodb
from nodes.systems.mongodb import MongoDBClient, MongoDBSystem

MACHINE = SimpleNamespace(name="n1", address="127.0.0.1")
HELLO = {"ok": 1, "ismaster": True, "maxWireVersion": 25, "logicalSessionTimeoutMinutes": 30}
HEADER = struct.Struct("<iiii")
OP_REPLY = 1
OP_MSG = 2013
HANG_UP = "hang up"

# If an attempt to connect is cancelled, the driver leaves the socket to the garbage collector (PYTHON-5867).
pytestmark = pytest.mark.filterwarnings("ignore:unclosed <socket.socket:ResourceWarning")


@pytest.fixture(scope="module", autouse=True)
def collect_sockets():
    """Close those sockets while the filter applies, so that their warnings cannot fail a later test."""
    yield
    gc.collect()


def make_system(mode=Mode.QUORUM, nodes=("n1",), **settings):
    system = MongoDBSystem(SystemConfig(mode=mode, nodes=nodes, settings=settings, seed=0))
    system.machines = {node: SimpleNamespace(name=node, address=f"127.0.0.{node[1:]}") for node in nodes}
    return system


@contextlib.asynccontextmanager
async def serving(answers, **settings):
    """Yield a system, its client, and the commands that arrive. A command that `answers` lacks gets no answer."""
    answers = {"ismaster": HELLO, "hello": HELLO, **answers}
    commands = []

    async def serve(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(EOFError, OSError, asyncio.CancelledError):
            while True:
                size, request_id, _, opcode = HEADER.unpack(await reader.readexactly(HEADER.size))
                body = await reader.readexactly(size - HEADER.size)
                if opcode == OP_MSG:
                    commands.append(next(bson.decode_iter(body[5:])))
                    answer = answers.get(next(iter(commands[-1])))
                    prefix = bytes(5)
                else:
                    opcode = OP_REPLY
                    answer = HELLO
                    prefix = struct.pack("<iqii", 0, 0, 0, 1)
                if answer == HANG_UP:
                    return
                if answer:
                    reply = prefix + bson.encode(answer)
                    writer.write(HEADER.pack(HEADER.size + len(reply), 0, request_id, opcode) + reply)

    with contextlib.closing(await asyncio.start_server(serve, MACHINE.address)) as server:
        system = make_system(ports={"server": server.sockets[0].getsockname()[1]}, **settings)
        client = system._admin_clients["n1"] = system.client("n1")
        async with asyncio.timeout(60):
            try:
                while not await is_connected(client):  # a busy host can exceed the client's timeout
                    pass
                yield system, client, commands
            finally:
                await system.disconnect()


async def is_connected(client):
    with contextlib.suppress(OperationFailed, NodeError):
        return await client.command(hello=1)


def error(code):
    return {"code": code, "errmsg": "the reason"}


def updates(commands):
    return [command for command in commands if "update" in command]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        ({"ok": 0, **error(10107)}, OperationFailed),
        ({"ok": 0, "n": 1, **error(10107)}, NodeError),
        ({"ok": 0, **error(11602)}, NodeError),  # InterruptedDueToReplStateChange
        ({"ok": 0, **error(189)}, NodeError),  # PrimarySteppedDown
        ({"ok": 0, **error(50)}, NodeError),  # MaxTimeMSExpired
        ({"ok": 0, **error(462), "errorLabels": ["RetryableError", "SystemOverloadedError"]}, NodeError),
        ({"ok": 1, "n": 1, "writeConcernError": error(10107)}, NodeError),
        ({"ok": 1, "n": 1, "writeConcernError": error(64)}, NodeError),  # WriteConcernTimeout
        ({"ok": 1, "n": 0, "writeErrors": [{"index": 0, **error(8)}]}, NodeError),
        (HANG_UP, NodeError),
    ],
)
def test_a_write_is_sent_once_and_fails_only_if_it_was_refused(answer, expected):
    async def main():
        async with serving({"update": answer}) as (_, client, commands):
            with pytest.raises(expected) as raised:
                await client.append("key", 1)
        assert raised.type is expected
        assert len(updates(commands)) == 1

    asyncio.run(main())


def test_a_write_without_an_answer_does_not_fail_and_its_client_can_be_closed():
    async def main():
        async with serving({}) as (_, client, _):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(client.append("key", 1), 0.1)

    asyncio.run(main())


def client_with_driver(driver):
    client = object.__new__(MongoDBClient)
    client._driver = driver
    return client


def test_closing_ends_even_if_the_driver_waits_for_a_lock_forever(monkeypatch):
    monkeypatch.setattr(mongodb, "ANSWER_S", 0.01)
    client = client_with_driver(Mock(close=asyncio.Event().wait))
    asyncio.run(asyncio.wait_for(client.close(), 60))


@pytest.mark.parametrize(("is_canceled", "expected"), [(True, TimeoutError), (False, RuntimeError)])
def test_an_error_of_the_driver_counts_as_a_timeout_only_during_a_cancellation(is_canceled, expected):
    async def command(*_, **__):
        try:
            if is_canceled:
                await asyncio.Event().wait()
        finally:
            raise RuntimeError("Lock is not acquired.")

    async def main():
        async with asyncio.timeout(0):
            await client_with_driver(Mock(**{"admin.command": command})).command(hello=1)

    with pytest.raises(expected):
        asyncio.run(main())


@pytest.mark.parametrize(
    ("answer", "inserts"),
    [({"n": 0}, True), ({"n": 16}, False), ({"n": 0, "writeConcernError": error(64)}, False)],
)
def test_padding_is_inserted_only_if_none_exists_and_all_members_are_up_to_date(answer, inserts):
    async def main():
        answers = {"delete": {"ok": 1, **answer}, "insert": {"ok": 1, "n": 16}}
        async with serving(answers) as (_, client, commands):
            with contextlib.suppress(NodeError):
                await client.toggle_padding(3)
        assert [command["writeConcern"]["w"] for command in commands if "delete" in command] == [3]
        assert any("insert" in command for command in commands) is inserts

    asyncio.run(main())


def test_a_write_fails_without_a_connection():
    async def main(port):
        client = MongoDBClient(MACHINE, port=port)
        with pytest.raises(OperationFailed, match="cannot connect to n1"):
            await client.append("key", 1)
        await client.close()

    with socket.socket() as closed:
        closed.bind((MACHINE.address, 0))
        asyncio.run(main(closed.getsockname()[1]))


@pytest.mark.slow
@pytest.mark.parametrize("listening", [False, True])
def test_a_client_that_is_closed_while_it_connects_releases_its_socket(listening):
    async def main(port, loop_iterations):
        loop = asyncio.get_running_loop()
        sock_connect = loop.sock_connect
        sockets = asyncio.Queue()

        def record_socket(connection, address):
            sockets.put_nowait(connection)
            return sock_connect(connection, address)

        loop.sock_connect = record_socket
        client = MongoDBClient(MACHINE, port=port)
        write = asyncio.create_task(client.append("key", 1))
        async with asyncio.timeout(60):
            connection = await sockets.get()
        for _ in range(loop_iterations):
            await asyncio.sleep(0)
        write.cancel()
        await client.close()
        return weakref.ref(connection)

    with socket.socket() as server:
        server.bind((MACHINE.address, 0))
        if listening:
            server.listen()
        references = [asyncio.run(main(server.getsockname()[1], iterations)) for iterations in range(12)]
    gc.collect()
    for reference in references:
        connection = reference()
        assert connection is None or connection.fileno() == -1


@pytest.mark.parametrize(
    ("mode", "concern", "level"),
    [
        (Mode.QUORUM, {"w": "majority", "j": True}, "linearizable"),
        (Mode.ASYNC, {"w": 1, "j": False}, "local"),
    ],
)
def test_the_mode_selects_the_concerns(mode, concern, level):
    answers = {
        "hello": {**HELLO, "isWritablePrimary": True},
        "update": {"ok": 1, "n": 1},
        "find": {"ok": 1, "cursor": {"id": 0, "firstBatch": []}},
    }

    async def main():
        async with serving(answers, mode=mode, j=concern["j"]) as (_, client, commands):
            await client.append("key", 1)
            await client.get("key")
        assert updates(commands)[0]["writeConcern"] == concern
        assert [command["readConcern"] for command in commands if "find" in command] == [{"level": level}]

    asyncio.run(main())


def test_a_secondary_refuses_get_and_answers_peek_with_all_batches():
    answers = {
        "hello": {**HELLO, "isWritablePrimary": False},
        "find": {"ok": 1, "cursor": {"id": 7, "firstBatch": [{"_id": "c", "elements": [3]}]}},
        "getMore": {"ok": 1, "cursor": {"id": 0, "nextBatch": [{"_id": "a", "elements": [2, 1]}]}},
    }

    async def main():
        async with serving(answers, mode=Mode.ASYNC) as (_, client, _):
            assert (await client.peek(("a", "b", "c"))).value == [[2, 1], [], [3]]
            with pytest.raises(OperationFailed, match="not the primary"):
                await client.get("a")

    asyncio.run(main())


def test_a_node_without_a_configuration_has_a_status():
    async def main():
        async with serving({"replSetGetStatus": {"ok": 0, **error(94)}}) as (system, _, _):
            return await system.status("n1")

    status = asyncio.run(main())
    assert (status.role, status.counts, status.note) == (Role.UNKNOWN, False, "the reason")


@pytest.mark.parametrize(
    ("writable", "won", "role"), [(True, 3, Role.PRIMARY), (False, 3, Role.UNKNOWN), (True, 4, Role.UNKNOWN)]
)
def test_a_primary_must_accept_writes_in_the_reported_term(writable, won, role):
    optimes = dict.fromkeys(("durableOpTime", "appliedOpTime"), {"ts": bson.Timestamp(1, 2)})  # noqa: RUF024
    hello = {"isWritablePrimary": writable, "electionId": bson.ObjectId(f"7fffffff{won:016x}")}
    system = make_system()
    system._ask = AsyncMock(side_effect=[{"ok": 1, "myState": 1, "term": 3, "optimes": optimes}, hello])
    assert asyncio.run(system.status("n1")).role is role


def test_a_failed_switchover_leaves_no_node_frozen():
    frozen_s = {}

    async def ask(node, **command):
        if "replSetStepDown" in command:
            assert frozen_s["n3"]
            raise NodeError("no secondary has caught up")
        if "replSetFreeze" in command:
            frozen_s[node] = command["replSetFreeze"]
        return {"primary": "127.0.0.1:27017"}

    system = make_system(nodes=("n1", "n2", "n3"))
    system._ask = ask
    with pytest.raises(NodeError):
        asyncio.run(system.switch_over("n2"))
    assert frozen_s == {"n1": 0, "n3": 0}


def test_a_parameter_goes_either_to_the_server_or_to_the_replica_set():
    system = make_system(parameters={"electionTimeoutMillis": 5000, "enableFlowControl": False})
    system._build = Mock(**{"current.return_value": "mongod"})
    system._ask = AsyncMock(return_value={})
    machine = AsyncMock()
    asyncio.run(system.start(machine))
    asyncio.run(system._initiate())
    command_line = " ".join(machine.start.call_args.args[1])
    settings = system._ask.call_args.kwargs["replSetInitiate"]["settings"]
    assert "--setParameter enableFlowControl=false" in command_line
    assert "electionTimeoutMillis" not in command_line
    assert "enableFlowControl" not in settings
    assert (settings["electionTimeoutMillis"], system.timeouts[0].seconds) == (5000, 5)


def test_a_canceled_command_does_not_block_later_ones():
    system = MongoDBSystem(SystemConfig(mode=Mode.QUORUM, nodes=("n1", "n2", "n3"), settings={}, seed=1))
    stuck = AsyncMock(**{"command.side_effect": asyncio.CancelledError})
    fresh = AsyncMock(**{"command.return_value": {"version": "8.3.7"}})
    system.client = Mock(side_effect=[stuck, fresh])

    async def main():
        with pytest.raises(asyncio.CancelledError):
            await system.version("n1")
        assert await system.version("n1") == "8.3.7"
        await system.disconnect()

    asyncio.run(main())
    stuck.close.assert_awaited_once()
    fresh.close.assert_awaited_once()


class ReplicaSet:
    """Answers the commands that change the members. n1 is the primary until it steps down."""

    def __init__(self):
        self.system = make_system(nodes=("n1", "n2", "n3"))
        self.system._ask = self.ask
        self.system.status = self.status
        self.primary = "n1"
        hosts = map(self.system._host, self.system.machines)
        self.configuration = {
            "version": 1,
            "members": [{"_id": n, "host": host} for n, host in enumerate(hosts)],
        }
        self.is_committed = True
        self.without_vote = 0
        self.changed_by = []

    async def status(self, node):
        return NodeStatus(role=Role.PRIMARY if node == self.primary else Role.REPLICA, epoch=1)

    async def ask(self, node, **command):
        if "replSetStepDown" in command:
            self.primary = "n2"
        elif "replSetReconfig" in command:
            self.configuration = command["replSetReconfig"]
            self.changed_by.append(node)
        members = self.configuration["members"]
        return {
            "config": self.configuration,
            "commitmentStatus": self.is_committed,
            "members": members,
            "votingMembersCount": len(members) - self.without_vote,
        }


def test_a_primary_steps_down_for_its_removal_and_repeated_changes_do_nothing():
    replica_set = ReplicaSet()
    for _ in range(2):
        assert asyncio.run(replica_set.system.remove_member("n1")) == "the members are n2, n3"
    for _ in range(2):
        assert asyncio.run(replica_set.system.add_member("n1")) == "the members are n1, n2, n3"
    assert replica_set.changed_by == ["n2", "n2"]
    assert [member["_id"] for member in replica_set.configuration["members"]] == [1, 2, 3]


@pytest.mark.parametrize(("name", "value"), [("without_vote", 1), ("is_committed", False)])
def test_no_member_is_removed_until_the_last_change_is_complete(name, value):
    replica_set = ReplicaSet()
    setattr(replica_set, name, value)
    with pytest.raises(OperationFailed):
        asyncio.run(replica_set.system.remove_member("n3"))
    assert not replica_set.changed_by
