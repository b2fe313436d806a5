"""A MongoDB replica set as a system under test (docs/reference/systems.md).

Acked's workload appends integers to named lists. Each list is one document, and an append is a `$push`. The mode
selects the write concern. The servers create all their files themselves and the adapter flushes none of them, so
`unflushed_setup` makes no difference.
"""

import asyncio
import contextlib
import itertools
import random
import re
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Annotated, Any

import pymongo
from bson import Timestamp
from msgspec import Meta
from pymongo.errors import NotPrimaryError, PyMongoError, ServerSelectionTimeoutError
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

from harness import api
from harness.api.servers import (
    ANSWER_S,
    asking,
    describe_given,
    endpoint,
    output_of,
    server_parameters,
    server_timeout,
    until,
)
from harness.api.system import find_primary
from nodes.systems.releases import Build, ReleaseOptions, SystemWithBuild

_NOT_WRITABLE_PRIMARY = 10107
"""The error with which a node refuses a write. The other errors of a former primary may come after the write."""

_PRIMARY = 1
_SECONDARY = 2
_INITIAL_SYNC = 5

_MOST_VOTERS = 7
_FREEZE_S = 20
_CLOSE_S = 0.1
_RECONNECT_S = 75.0
"""A secondary waits up to 65 s for the first answer of its source, and may then avoid that source for 10 s."""

_PADDING_DOCUMENTS = 32
_PADDING_BYTES = 250_000
"""`compact` skips a file unless it can reclaim at least 1 MB, which the workload's deletes alone never free."""

_PRESETS = {
    "electionTimeoutMillis": 2000,
    "heartbeatIntervalMillis": 400,
    "diagnosticDataCollectionEnabled": False,
    "shutdownTimeoutMillisForSignaledShutdown": 2000,
    "initialSyncTransientErrorRetryPeriodSeconds": 5,
}
_REPLICA_SET_SETTINGS = (
    "electionTimeoutMillis",
    "heartbeatIntervalMillis",
    "catchUpTimeoutMillis",
    "chainingAllowed",
)
"""The `parameters` that belong in the configuration of the replica set. The others go to `--setParameter`."""


class MongoDBClient:
    """A client of one member. The driver neither retries an operation nor looks for another member."""

    def __init__(self, machine: api.Machine, *, port: int, w: int | str = "majority", j: bool = True) -> None:
        self._node = machine.name
        self._linearizable = w == "majority"
        self._driver = pymongo.AsyncMongoClient[dict[str, Any]](
            endpoint(machine, port),
            w=w,
            journal=j,
            directConnection=True,
            retryWrites=False,
            retryReads=False,
            connectTimeoutMS=2000,
            serverSelectionTimeoutMS=700,  # after an error, the driver checks the server every 500 ms
            serverMonitoringMode="poll",
        )
        self._lists = self._driver.acked.lists

    async def append(self, key: str, element: int) -> api.Reply:
        with self._translating_errors():
            await self._lists.update_one({"_id": key}, {"$push": {"elements": element}}, upsert=True)
        return api.Reply(node=self._node)

    async def delete(self, key: str) -> api.Reply:
        with self._translating_errors():
            result = await self._lists.delete_one({"_id": key})
        return api.Reply(value=result.deleted_count > 0, node=self._node)

    async def get(self, key: str) -> api.Reply:
        """Read from the primary. The read is linearizable if writes wait for a majority."""
        # On a direct connection, a secondary also serves local reads.
        if not self._linearizable and not (await self.command(hello=1))["isWritablePrimary"]:
            raise api.OperationFailed(f"{self._node} is not the primary")
        (elements,) = await self._read([key], "linearizable" if self._linearizable else "local")
        return api.Reply(value=elements, node=self._node)

    async def peek(self, keys: Sequence[str]) -> api.Reply:
        return api.Reply(value=await self._read(keys, "local"), node=self._node)

    async def close(self) -> None:
        # The driver first ends its sessions, and would wait forever for a paused server.
        # Its own timeout does not cover a lock that a canceled call has left behind.
        with contextlib.suppress(TimeoutError), pymongo.timeout(_CLOSE_S):
            async with asyncio.timeout(ANSWER_S):
                await self._driver.close()

    async def command(self, *, check: bool = True, **command: Any) -> dict[str, Any]:
        """Send an administrative command. Without `check`, an error from the server is returned as the answer."""
        with self._translating_errors():
            return await self._driver.admin.command(command, check=check)

    async def validate(self) -> dict[str, Any]:
        """Check the collection and its index. The server repairs neither, but may update its cached counts."""
        # In the background, the server would check only its last checkpoint, which may predate the collection.
        with self._translating_errors():
            return await self._driver.acked.command("validate", self._lists.name)

    async def toggle_padding(self, members: int) -> None:
        """Delete the large documents from the collection of the lists, or insert them if there are none.

        An insert follows only when all `members` have confirmed all earlier writes. The padding therefore cannot
        push an entry out of the oplog that an absent member still needs.
        """
        collection = self._lists.with_options(write_concern=WriteConcern(w=members, wtimeout=1000))
        with self._translating_errors():
            # The keys of the lists are strings, which no comparison with a number matches.
            result = await collection.delete_many({"_id": {"$gte": 0}})
            if not result.deleted_count:
                incompressible = random.Random(0).randbytes(_PADDING_BYTES)
                numbers = range(_PADDING_DOCUMENTS)
                await self._lists.insert_many(
                    {"_id": number, "padding": incompressible} for number in numbers
                )

    async def compact(self) -> int:
        """Compact the collection of the lists on this member. Return the number of bytes that were freed."""
        with self._translating_errors():
            answer = await self._driver.acked.command(
                "compact", self._lists.name, force=True, freeSpaceTargetMB=1
            )
        return int(answer["bytesFreed"])

    async def _read(self, keys: Sequence[str], level: str) -> list[list[int]]:
        collection = self._lists.with_options(read_concern=ReadConcern(level))
        with self._translating_errors():
            documents = await collection.find({"_id": {"$in": keys}}).to_list()
        lists = {document["_id"]: document["elements"] for document in documents}
        return [lists.get(key, []) for key in keys]

    @contextlib.contextmanager
    def _translating_errors(self) -> Iterator[None]:
        """Raise OperationFailed if the request was not sent or was refused, and NodeError for any other error."""
        try:
            yield
        except ServerSelectionTimeoutError as error:
            reason = str(error).partition(", Timeout: ")[0].partition(" (configured timeouts")[0]
            raise api.OperationFailed(f"cannot connect to {self._node}: {reason}") from error
        except PyMongoError as error:
            kind = api.OperationFailed if _is_refusal(error) else api.NodeError
            reason = str(error).partition(", full error: ")[0]
            raise kind(f"{self._node}: {reason}") from error
        except RuntimeError as error:
            # The driver can lose track of its lock if the selection of a server is canceled.
            task = asyncio.current_task()
            if task and task.cancelling():
                raise asyncio.CancelledError from error
            raise


class _Options(ReleaseOptions, frozen=True):
    j: Annotated[bool, Meta(description="whether a write waits until the journal is flushed")] = True
    journal_kb: Annotated[
        int, Meta(ge=100, le=2 << 20, description="the size of each file of the journal")
    ] = 8192
    oplog_mb: Annotated[int, Meta(ge=1, le=10**9, description="the size of the oplog")] = 100


_THRESHOLDS = api.Thresholds(
    low={"journal_kb": 100, "oplog_mb": 24, "parameters": {"syncdelay": 1}},
    middle={"journal_kb": 100, "parameters": {"syncdelay": 5}},
    high={"parameters": {"syncdelay": 3600}},
    truncates_log=True,
)
_BACKGROUND_WORK: Mapping[api.BackgroundWork, str | api.Counted] = {
    # The checkpoints of a start or a shutdown have other contexts, and do not count.
    api.BackgroundWork.CHECKPOINT: '"ctx":"(Checkpointer|conn[0-9]+)".*saving checkpoint snapshot min',
    api.BackgroundWork.LOG_REMOVAL: api.Counted.BY_ADAPTER,
    api.BackgroundWork.SNAPSHOT_TRANSFER: "[Ii]nitial sync done",
    api.BackgroundWork.LOG_TRUNCATION: "Rollback complete",
    api.BackgroundWork.COMPACTION: '"Compact end".*"bytesDiff":[1-9]',
}


class MongoDBSystem(SystemWithBuild, api.Switchover, api.Membership):
    """A MongoDB replica set in which every member stores data and votes."""

    name = "mongodb"
    traits = api.Traits(client_class=MongoDBClient, deletes=True, thresholds=_THRESHOLDS)
    background_work = _BACKGROUND_WORK
    background_operations = ("toggle_padding", "checkpoint", "compact")
    operations: Mapping[str, Collection[api.Effect] | None] = dict.fromkeys(background_operations, ())
    key_bytes = 900
    disk_mb = 1024  # MongoDB builds no index if less than 500 MB are free
    switchover_by = "MongoDB's replSetStepDown"
    intended_exits = (r'"Fatal assertion".*"msgid":40088\b',)  # all attempts at an initial sync have failed
    corruption_messages = (
        "potential hardware corruption, read checksum error",
        "WiredTiger metadata corruption detected",
    )
    modes = (api.Mode.ASYNC, api.Mode.QUORUM)

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        if len(config.nodes) > _MOST_VOTERS:
            raise api.SettingError("nodes", f"a replica set has at most {_MOST_VOTERS} voting members")
        self._options = _Options.read(config.settings)
        self._build = Build(self.name, config.settings)
        self._w: int | str = "majority" if config.mode is api.Mode.QUORUM else 1
        self._parameters = _PRESETS | server_parameters(self._options, ())
        self.ports = self._options.chosen_ports(server=27017)
        election = server_timeout(self._parameters, "electionTimeoutMillis", unit_s=0.001)
        longest = api.Timeout("the longest random election timeout", 1.15 * election.seconds)
        self.timeouts = (election, longest)
        self._admin_clients: dict[str, MongoDBClient] = {}
        self._closings: list[asyncio.Task[None]] = []
        self._oldest_journal_files: dict[str, int] = {}
        self._new_member_ids = itertools.count(len(config.nodes))

    def contract(self) -> api.Contract:
        """Return the guarantees of the write concern with `j: true`, so `j: false` violates them."""
        contract = api.contract_for(self.config.mode, self.config.nodes, any_majority=True)
        if self.config.mode is api.Mode.ASYNC:
            contract = contract.with_reads(visibility=api.Visibility.ON_APPLY, stale_reads=True)
        # The manual's page "Resync a Member" warns that a resync can lose majority-committed writes. A resync is
        # also how the manual repairs a damaged member.
        contract = contract.with_storage(tolerates_damage=False, tolerates_erasure=False)
        return contract.with_reads(peek_shows_pending_writes=True).with_failover(reconnect_s=_RECONNECT_S)

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        given = {"w": self._w, **self._options.parameters}
        if not self._options.j:
            given |= {"j": False, "writeConcernMajorityJournalDefault": False}
        defaults = {"writeConcernMajorityJournalDefault": "true", "chainingAllowed": "true"}
        return describe_given(_spelled(given), presets=_spelled({"j": True, **_PRESETS}), defaults=defaults)

    async def start(self, machine: api.Machine) -> None:
        """Start a member. If its disk is empty, it copies the data of another member by itself."""
        argv = [
            self._build.current(machine, "mongod"),
            "--replSet=acked",
            f"--dbpath={machine.directory}",
            f"--bind_ip={machine.address}",
            f"--port={self.ports['server']}",
            "--ipv6",
            "--nounixsocket",
            "--quiet",
            f"--oplogSize={self._options.oplog_mb}",
            "--wiredTigerCacheSizeGB=0.25",
            f"--wiredTigerEngineConfigString=log=(file_max={self._options.journal_kb}KB,prealloc=false)",
        ]
        for name, value in _spelled(self._parameters).items():
            if name not in _REPLICA_SET_SETTINGS:
                argv += ["--setParameter", f"{name}={value}"]
        await machine.start("mongod", argv)

    async def form(self) -> None:
        await until("the replica set", self._initiate, timeout_s=None)
        await api.wait_for_roles(self)

    async def status(self, node: str) -> api.NodeStatus:
        answer = await self._ask(node, replSetGetStatus=1, check=False)
        if not answer["ok"]:  # the node does not have the configuration of the replica set yet
            return api.NodeStatus(role=api.Role.UNKNOWN, counts=False, note=answer["errmsg"])
        state = answer["myState"]
        role = api.Role.UNKNOWN
        if state == _SECONDARY:
            role = api.Role.REPLICA
        elif state == _PRIMARY and await self._accepts_writes(node, answer["term"]):
            role = api.Role.PRIMARY
        return api.NodeStatus(
            role=role,
            epoch=max(answer["term"], 0),
            flushed=_offset(answer["optimes"]["durableOpTime"]["ts"]),
            applied=_offset(answer["optimes"]["appliedOpTime"]["ts"]),
            counts=state != _INITIAL_SYNC,
            joining=(node,) if state == _INITIAL_SYNC else (),
        )

    async def version(self, node: str) -> str:
        return str((await self._ask(node, buildInfo=1))["version"])

    async def inspect(self, node: str) -> api.Inspection:
        client = self.client(node)
        try:
            answer = await client.validate()
        except api.OperationFailed as error:
            raise api.NodeError(str(error)) from error
        finally:
            await client.close()
        return api.Inspection(by="validate", damage=tuple(answer["errors"]))

    async def switch_over(self, node: str) -> None:
        """Keep the other secondaries from standing for election, and make the primary step down."""
        others = {self._host(other): other for other in self.machines if other != node}
        primary = others.get((await self._ask(node, hello=1)).get("primary", ""))
        if primary is None:
            raise api.OperationFailed(f"{node} follows no primary")

        async def is_elected() -> bool:
            return (await self.status(node)).role is api.Role.PRIMARY

        try:
            await self._freeze(others.values(), _FREEZE_S)
            await self._ask(primary, replSetStepDown=_FREEZE_S)
            await until(f"the election of {node}", is_elected)
        finally:
            await self._freeze(others.values(), 0)

    async def remove_member(self, node: str) -> str:
        """Remove a member with `replSetReconfig`. A primary cannot remove itself, so it first steps down."""
        try:
            primary = await find_primary(self)
            await self._require_voters(primary)
            if primary == node:
                await self._ask(node, replSetStepDown=_FREEZE_S)
                primary = await until(f"a successor of {node}", lambda: find_primary(self))
            configuration = await self._committed_configuration(primary)
        except api.NodeError as error:
            raise api.OperationFailed(str(error)) from error
        members = [member for member in configuration["members"] if member["host"] != self._host(node)]
        return await self._set_members(primary, configuration, members)

    async def add_member(self, node: str) -> str:
        """Add a member with a new id. MongoDB gives it a vote only after its initial sync."""
        primary = await find_primary(self)
        configuration = await self._committed_configuration(primary)
        members = list(configuration["members"])
        if all(member["host"] != self._host(node) for member in members):
            members.append({"_id": next(self._new_member_ids), "host": self._host(node)})
        return await self._set_members(primary, configuration, members)

    async def checkpoint(self, node: str) -> str:
        """Make a member write a checkpoint, with the command `fsync`."""
        await self._ask(node, fsync=1)
        await self._count_removed_journal_files(node)
        return "confirmed the checkpoint"

    async def toggle_padding(self, node: str) -> str:
        """Make a primary insert or delete 8 MB of documents, which fill the oplog and leave unused space."""
        async with self._admin_client(node) as client:
            await client.toggle_padding(len(self.machines))
        return "confirmed the write"

    async def compact(self, node: str) -> str:
        """Make a member return the unused space of the collection's file, with the command `compact`."""
        async with self._admin_client(node) as client:
            return f"freed {await client.compact()} bytes"

    def client(self, node: str) -> MongoDBClient:
        return MongoDBClient(self.machines[node], port=self.ports["server"], w=self._w, j=self._options.j)

    async def disconnect(self) -> None:
        for node in list(self._admin_clients):
            self._drop_admin_client(node)
        while self._closings:
            await self._closings.pop()

    async def _initiate(self) -> bool:
        """Create the replica set, unless an earlier request has done so after its timeout."""
        for node in self.machines:
            if "setName" in await self._ask(node, hello=1):
                return True
        members = [{"_id": number, "host": self._host(node)} for number, node in enumerate(self.machines)]
        settings = {name: value for name, value in self._parameters.items() if name in _REPLICA_SET_SETTINGS}
        configuration = {
            "_id": "acked",
            "members": members,
            "settings": settings,
            "writeConcernMajorityJournalDefault": self._options.j,
        }
        await self._ask(self.config.nodes[0], replSetInitiate=configuration)
        return True

    async def _require_voters(self, primary: str) -> None:
        """Raise NodeError while a new member has no vote, because a removal could then shrink the majority."""
        answer = await self._ask(primary, replSetGetStatus=1)
        if answer["votingMembersCount"] < len(answer["members"]):
            raise api.NodeError("a new member has no vote yet")

    async def _committed_configuration(self, primary: str) -> dict[str, Any]:
        """Return the primary's configuration. Raises NodeError if a failover could still undo it."""
        answer = await self._ask(primary, replSetGetConfig=1, commitmentStatus=True)
        if not answer["commitmentStatus"]:
            raise api.NodeError(f"the configuration of {primary} is not committed yet")
        return dict(answer["config"])

    async def _set_members(
        self, primary: str, configuration: Mapping[str, Any], members: Sequence[Mapping[str, Any]]
    ) -> str:
        """Change the members if they differ, and describe them. MongoDB answers once a majority has the change."""
        if members != configuration["members"]:
            changed = {**configuration, "members": members, "version": configuration["version"] + 1}
            await self._ask(primary, replSetReconfig=changed)
        hosts = {member["host"] for member in members}
        return f"the members are {', '.join(node for node in self.machines if self._host(node) in hosts)}"

    async def _accepts_writes(self, node: str, term: int) -> bool:
        """Return whether the node won this term and has caught up. An election's id ends with its term."""
        hello = await self._ask(node, hello=1)
        return bool(hello["isWritablePrimary"]) and int.from_bytes(hello["electionId"].binary[4:]) == term

    async def _count_removed_journal_files(self, node: str) -> None:
        """Report the removals since the last call. The server logs none, but it numbers its files in order."""
        machine = self.machines[node]
        listing = await output_of(machine, "ls", f"{machine.directory}/journal")
        if numbers := re.findall(rb"WiredTigerLog\.(\d+)", listing):
            oldest = min(map(int, numbers))
            removed = max(0, oldest - self._oldest_journal_files.get(node, oldest))
            self._oldest_journal_files[node] = oldest
            self.report_work(node, api.BackgroundWork.LOG_REMOVAL, removed)

    async def _freeze(self, nodes: Iterable[str], seconds: int) -> None:
        for node in nodes:
            with contextlib.suppress(api.NodeError):  # the node is down, or is not a secondary
                await self._ask(node, replSetFreeze=seconds)

    async def _ask(self, node: str, **command: Any) -> dict[str, Any]:
        async with self._admin_client(node) as client:
            return await client.command(**command)

    @contextlib.asynccontextmanager
    async def _admin_client(self, node: str) -> AsyncIterator[MongoDBClient]:
        """Lend the node's administrative client for one request, whose time is limited."""
        if node not in self._admin_clients:
            self._admin_clients[node] = self.client(node)
        client = self._admin_clients[node]
        async with asking(node, api.OperationFailed):
            try:
                yield client
            except asyncio.CancelledError:
                # The driver may keep a lock, for which all later calls would wait.
                if self._admin_clients.get(node) is client:
                    self._drop_admin_client(node)
                raise

    def _drop_admin_client(self, node: str) -> None:
        """Begin to close the node's administrative client, so that the next command uses a new one."""
        self._closings.append(asyncio.create_task(self._admin_clients.pop(node).close()))

    def _host(self, node: str) -> str:
        return endpoint(self.machines[node], self.ports["server"])


def _is_refusal(error: PyMongoError) -> bool:
    """Return whether a node refused a request before executing it. `n` would be the number of its writes."""
    answer = dict(error.details) if isinstance(error, NotPrimaryError) else {}
    return answer.get("code") == _NOT_WRITABLE_PRIMARY and "n" not in answer


def _offset(timestamp: Timestamp) -> int:
    """Combine the second of an oplog entry and its number within that second."""
    return timestamp.time * 1_000_000 + timestamp.inc


def _spelled(values: Mapping[str, object]) -> dict[str, object]:
    """Write booleans in lower case, as MongoDB requires."""
    return {name: str(value).lower() if isinstance(value, bool) else value for name, value in values.items()}
