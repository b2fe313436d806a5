"""etcd as a system under test, through the JSON gateway of its v3 API (docs/reference/systems.md).

Acked's workload appends integers to named lists. Each element is stored as a separate etcd key, `LIST/ELEMENT`,
and the revisions of those keys give the order of the list.

A restore follows the manual's page "Disaster recovery". It creates a new cluster with a new token, which keeps
the restored members from talking to those of the old cluster.
"""

import base64
import contextlib
from collections.abc import Collection, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Annotated, Any, Literal

import aiohttp
from msgspec import Meta

from harness import api
from harness.api.servers import (
    asking,
    cannot_connect,
    describe_given,
    endpoint,
    output_of,
    server_parameters,
    server_timeout,
    until,
)
from harness.api.system import database_pids
from nodes.systems import file_backups, known_bad
from nodes.systems.configuration import is_on
from nodes.systems.releases import Build, ReleaseOptions, SystemWithBuild
from nodes.systems.sources import how_to_install

_RESERVED = ("name", "data-dir", "listen-client-urls", "listen-peer-urls", "initial-cluster", "config-file")
_DEFAULTS = {"unsafe-no-fsync": "false", "election-timeout": 1000, "heartbeat-interval": 100}
_UNFLUSHED_LOG = {"unsafe-no-fsync": "true", "backend-batch-interval": "1h"}
"""Parameters with which a power cut loses writes. The second keeps the database file intact."""

_RANGES_PER_REQUEST = 50
"""By default, etcd accepts at most 128 operations in a transaction."""

_PADDING_BYTES = 350_000
"""The size of an entry that only fills the log. On a busy host, a larger one would time out."""
_PADDINGS_PER_CALL = 40
_MOST_PADDINGS = 400
"""This many entries fill two log files. More could fill the disk if the user's settings retain the files."""

_REFUSALS = ("etcdserver: unhealthy cluster", "not enough started members")
"""The errors with which etcd refuses a change of members before it proposes it. A timeout has the same code."""

_REJOIN_ELECTIONS = 3
"""For how many election timeouts `restore_backup` waits until the restored member has a leader."""

_BAD_SNAPSHOT = ("expected sha256", "snapshot missing hash", "invalid database", "checksum error")
"""The errors with which `snapshot restore` rejects a file."""


class EtcdClient:
    """A client of one member. Followers forward writes, so a write's `Reply` does not say which node served it."""

    def __init__(self, machine: api.Machine, *, port: int, guarded: bool = False) -> None:
        self._machine = machine
        self._guarded = guarded
        self._http = aiohttp.ClientSession(_url(machine, port))

    async def append(self, key: str, element: int) -> api.Reply:
        """Append to the list `key`. If `guarded`, use a transaction whose condition is always true."""
        put = {"key": _encoded(f"{key}/{element}")}
        if not self._guarded:
            await self.call("kv/put", **put)
            return api.Reply()
        no_lease = {**_range(key), "target": "LEASE", "lease": 0}
        answer = await self.call("kv/txn", compare=[no_lease], success=[{"request_put": put}])
        if not answer.get("succeeded"):
            raise api.OperationFailed(f"a key of {key} has a lease")
        return api.Reply()

    async def delete(self, key: str) -> api.Reply:
        answer = await self.call("kv/deleterange", **_range(key))
        return api.Reply(value=int(answer.get("deleted", 0)) > 0)

    async def get(self, key: str) -> api.Reply:
        """Make a linearizable read."""
        return api.Reply(value=_elements(await self.call("kv/range", **_range(key))), node=self._machine.name)

    async def get_within(self, key: str, max_lag_ms: int) -> api.Reply:
        """Make a linearizable read, which satisfies any limit on the lag."""
        return await self.get(key)

    async def peek(self, keys: Sequence[str]) -> api.Reply:
        """Read the member's local state, without consulting the leader. All lists are read at one revision."""
        lists = []
        revision = 0
        for first in range(0, len(keys), _RANGES_PER_REQUEST):
            ranges = [
                {"request_range": {**_range(key), "serializable": True, "revision": revision}}
                for key in keys[first : first + _RANGES_PER_REQUEST]
            ]
            answer = await self.call("kv/txn", success=ranges)
            revision = revision or int(answer["header"]["revision"])
            lists += [_elements(response["response_range"]) for response in answer["responses"]]
        return api.Reply(value=lists, node=self._machine.name)

    async def close(self) -> None:
        await self._http.close()

    async def call(self, method: str, **request: Any) -> dict[str, Any]:
        """Send one request. After an error from etcd the outcome is unknown: the proposal may still commit."""
        try:
            async with self._http.post(f"/v3/{method}", json=request) as response:
                answer: dict[str, Any] = await response.json()
        except aiohttp.ClientConnectorError as error:
            raise cannot_connect(self._machine.name, error) from error
        if not response.ok:
            raise api.NodeError(f"{self._machine.name}: {answer.get('message')}")
        return answer


class _Options(ReleaseOptions, frozen=True):
    writes: Annotated[
        Literal["put", "txn"],
        Meta(description="txn makes each write a transaction, which takes longer to apply"),
    ] = "put"


_THRESHOLDS = api.Thresholds(
    low={"parameters": {"snapshot-count": 100, "max-wals": 1}},
    middle={"parameters": {"snapshot-count": 1000, "max-wals": 1}},
    high={"parameters": {"snapshot-count": 100_000}},
    # A running member keeps 5,000 more entries, but after a restart its log begins at its last snapshot.
    sends_snapshots=True,
    truncates_log=True,
)
_BACKGROUND_WORK = {
    api.BackgroundWork.CHECKPOINT: r'saved snapshot at index|"saved snapshot( to disk)?"',
    api.BackgroundWork.LOG_REMOVAL: r"\bpurged\b.*\.wal\b",
    api.BackgroundWork.SNAPSHOT_TRANSFER: 'finished applying incoming snapshot|"applied snapshot"',
    api.BackgroundWork.LOG_TRUNCATION: "found conflict at index",
    api.BackgroundWork.COMPACTION: "finished scheduled compaction",
    api.BackgroundWork.DEFRAGMENTATION: 'finished defragmenting the storage backend|"finished defragment"',
}
"""Release 3.4 logs plain text by default, and later releases log JSON."""


class EtcdSystem(SystemWithBuild, api.ManualFailover, api.Switchover, api.Backups, api.Membership):
    """An etcd cluster. Acked makes the first node the initial leader, and spreads the clients over all members."""

    name = "etcd"
    traits = api.Traits(
        client_class=EtcdClient,
        deletes=True,
        thresholds=_THRESHOLDS,
        known_bad_configurations=(known_bad.without_flushes(_UNFLUSHED_LOG, mode=api.Mode.QUORUM),),
    )
    background_work = _BACKGROUND_WORK
    background_operations = ("compact", "defragment", "fill_log")
    operations: Mapping[str, Collection[api.Effect] | None] = {
        **dict.fromkeys(background_operations, ()),
        "back_up": (),
        "restore_backup": (api.Effect.DISK_LOST,),
    }
    key_bytes = 1500
    disk_mb = 512  # etcd keeps five log files of 64 MB, and allocates a sixth in advance
    switchover_by = "etcd's move-leader"
    modes = (api.Mode.QUORUM,)
    corruption_messages = (
        r"wal(pb)?: crc mismatch",
        "found data inconsistency with peers",
        "freepages: failed to get all reachable pages",
        "(cannot|failed to) open database.*(invalid database|checksum error)",
    )

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        options = _Options.read(config.settings)
        self._build = Build(self.name, config.settings)
        self._guarded = options.writes == "txn"
        self._parameters = server_parameters(options, _RESERVED)
        self.ports = options.chosen_ports(client=2379, peer=2380)
        election = server_timeout(self._parameters, "election-timeout", unit_s=0.001, default=1000)
        self.timeouts = (election, api.Timeout("the longest random election timeout", 2 * election.seconds))
        self._formed = False
        self._paddings = 0
        self._admitted: dict[str, Sequence[str]] = {}
        """For each node that was added and has not started since, the members of its cluster."""
        self._leaving: set[str] = set()
        """The nodes that may have been removed, and have not started since."""
        self._epochs = file_backups.Epochs()
        self._restores = dict.fromkeys(config.nodes, 0)
        """The number in the token with which each node was last restored."""
        self._operators_backup: bytes | None = None

    def contract(self) -> api.Contract:
        """Return etcd's guarantees: writes are on the disks of a majority, and reads are linearizable."""
        contract = api.contract_for(api.Mode.QUORUM, self.config.nodes, any_majority=True)
        # The manual's page "Data Corruption" replaces a damaged or erased member, as `start` does.
        return contract.with_storage(tolerates_damage=True, tolerates_erasure=True)

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        return describe_given(self._parameters, presets={}, defaults=_DEFAULTS)

    async def setup(self, cluster: api.Cluster) -> None:
        await super().setup(cluster)
        if self.backups_planned:
            await api.together(self._tool(machine, "etcdctl") for machine in cluster.machines.values())

    async def start(self, machine: api.Machine) -> None:
        """Start a member. A node with an empty disk joins as a new member, if the other members have a quorum."""
        is_admitted = not self._formed or machine.name in self._admitted
        if not is_admitted and not await machine.exists(f"{_data_directory(machine)}/member/wal"):
            await self._readmit(machine.name, "its log was missing")
        members = self._admitted.pop(machine.name, self.config.nodes)
        self._leaving.discard(machine.name)
        flags = {
            **self._identity(machine, members),
            "listen-client-urls": _url(machine, self.ports["client"]),
            "advertise-client-urls": _url(machine, self.ports["client"]),
            "listen-peer-urls": _url(machine, self.ports["peer"]),
            "initial-cluster-state": "existing" if self._formed else "new",
            **self._parameters,
        }
        await machine.start("etcd", [self._build.current(machine, "etcd"), *_arguments(flags)])

    async def form(self) -> None:
        await until("a leader", self._lead_first, timeout_s=None)
        # Without the first entries of its log, a member would not know its cluster after a power cut.
        if is_on(self._parameters.get("unsafe-no-fsync")) and not self.config.unflushed_setup:
            await api.together(
                machine.flush(machine.directory, file_system=True) for machine in self.machines.values()
            )
        self._formed = True

    async def status(self, node: str) -> api.NodeStatus:
        answer = await self._ask_status(node)
        if answer.get("leader") is None:
            role = api.Role.UNKNOWN
        elif answer["leader"] == answer["header"]["member_id"]:
            role = api.Role.PRIMARY
        else:
            role = api.Role.REPLICA
        return api.NodeStatus(
            role=role,
            epoch=self._epochs.convert(answer["header"]["cluster_id"], int(answer.get("raftTerm", 0))),
            applied=int(answer.get("raftAppliedIndex", 0)),
            note="; ".join(answer.get("errors", ())),
        )

    async def version(self, node: str) -> str:
        return str((await self._ask_status(node))["version"])

    async def inspect(self, node: str) -> api.Inspection:
        """Compare a member's revision and the hash of its keys with those of its peers."""
        if len(self.machines) == 1:
            raise api.UnsupportedCheck("a single member has no peer to be compared with")
        # A member with a wrong revision also compacts at other revisions, so its hash is often not comparable.
        if difference := await self._revision_difference(node):
            return api.Inspection(by="a comparison of revisions", damage=(difference,))
        own = await self._hash(node)
        revision = _revision(own)
        hashes = {}
        for peer in self.machines.keys() - {node}:
            with contextlib.suppress(api.NodeError):  # the peer is down, or lacks the revision
                answer = await self._hash(peer)
                if _revision(answer) != revision:
                    answer = await self._hash(peer, revision)
                if answer.get("compact_revision") == own.get("compact_revision"):
                    hashes[peer] = answer["hash"]
        if own["hash"] in hashes.values():
            return api.Inspection(by="HashKV")
        if not hashes:
            raise api.NodeError(f"no other member has a hash of revision {revision}")
        others = ", ".join(f"{peer} has {hashes[peer]}" for peer in sorted(hashes))
        difference = f"revision {revision} has the hash {own['hash']}, but {others}"
        if len(set(hashes.values())) == len(hashes):
            raise api.NodeError(f"{difference}, so it is unknown which member is right")
        return api.Inspection(by="HashKV", damage=(difference,))

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Ask the leader to transfer leadership to `node`. `force` has no effect."""
        member = (await self._ask_status(node))["header"]["member_id"]
        await self._ask(await self._leader(), "maintenance/transfer-leadership", targetID=member)

    switch_over = promote

    async def remove_member(self, node: str) -> str:
        """Remove a member through another one. If its server learns of the removal, it exits by itself."""
        self._leaving.add(node)
        try:
            return await self._remove(node)
        except api.OperationFailed:
            self._leaving.discard(node)
            raise

    async def _remove(self, node: str) -> str:
        try:
            through = await self._current_peer(node)
            members = self._by_node(await self._ask(through, "cluster/member/list"))
        except api.NodeError as error:
            raise api.OperationFailed(str(error)) from error
        if node in members:
            try:
                await self._ask(through, "cluster/member/remove", ID=members.pop(node))
            except api.NodeError as error:
                if any(refusal in str(error) for refusal in _REFUSALS):
                    raise api.OperationFailed(str(error)) from error
                raise
        return f"the members are {', '.join(members)}"

    async def add_member(self, node: str) -> str:
        """Add a member with a new id, in place of any that an earlier attempt or a restore has left."""
        self._admitted.pop(node, None)
        leader = self.machines[await self._leader()]
        answer = await replace_member(
            self.machines[node], leader, client_port=self.ports["client"], peer_port=self.ports["peer"]
        )
        self._admitted[node] = tuple(self._by_node(answer))
        return f"the members are {', '.join(self._admitted[node])}"

    async def take_backup(self, node: str) -> bytes:
        """Run `etcdctl snapshot save`, after the member has applied all writes that have been acknowledged."""
        machine = self.machines[node]
        etcdctl = await self._tool(machine, "etcdctl")
        endpoints = f"--endpoints={_url(machine, self.ports['client'])}"
        # Even the leader may apply a write only after a follower has acknowledged it.
        await self._catch_up(node)
        return await file_backups.take(machine, lambda path: [etcdctl, endpoints, "snapshot", "save", path])

    async def restore_cluster(self, backup: bytes) -> api.Restore:
        return api.Restore(by=await self._restore(self.config.nodes, backup))

    async def back_up(self, node: str) -> str:
        """Save a snapshot of `node` for `restore_backup`."""
        try:
            self._operators_backup = await self.take_backup(node)
        except api.NodeError as error:
            raise api.OperationFailed(str(error)) from error
        return f"saved a snapshot, which has {len(self._operators_backup):,} bytes after compression"

    async def restore_backup(self, node: str) -> str:
        """Restart `node` from the last snapshot. If it cannot rejoin the others, replace it by an empty member."""
        machine = self.machines[node]
        if self._operators_backup is None:
            raise api.OperationFailed("there is no backup: call back_up first")
        if not await machine.alive():
            raise api.OperationFailed(f"{node} is down")
        await self._discard_data(machine)
        try:
            by = await self._restore((node,), self._operators_backup)
        except api.OperationFailed as error:  # that error would mean that the node still has its data
            raise api.NodeError(str(error)) from error
        await self.start(machine)
        rejoin_s = _REJOIN_ELECTIONS * self.timeouts[-1].seconds
        with contextlib.suppress(api.NodeError):
            await until(f"{node} to rejoin", lambda: self._has_role(node), timeout_s=rejoin_s)
            return f"restarted after {by}, and has a leader"
        await self._current_peer(node)  # otherwise the restored member may have the only data
        await self._discard_data(machine)
        outcome = f"did not rejoin within {rejoin_s:g} s after {by}, which creates a new cluster"
        await self._readmit(node, f"it {outcome}")
        await self.start(machine)
        return f"{outcome}, and was replaced by an empty member"

    async def compact(self, node: str) -> str:
        """Make all members discard the revisions before the current one of `node`."""
        revision = _revision(await self._ask_status(node))
        await self._ask(node, "kv/compaction", revision=revision)
        return f"confirmed the compaction at revision {revision}"

    async def defragment(self, node: str) -> str:
        """Make a member rewrite its database file."""
        await self._ask(node, "maintenance/defragment")
        return "confirmed the defragmentation"

    async def fill_log(self, node: str) -> str:
        """Add large entries that change no key to the log, because etcd rotates its log only after 64 MB."""
        if self._paddings >= _MOST_PADDINGS:
            raise api.OperationFailed(f"Acked adds at most {_MOST_PADDINGS} such entries in a run")
        await self._catch_up(node)  # fails unless the cluster can commit
        # The transaction has no condition, so its branch `failure` is logged but never executed.
        put = {"key": _encoded("padding"), "value": _encoded("x" * _PADDING_BYTES)}
        for _ in range(_PADDINGS_PER_CALL):
            self._paddings += 1
            await self._ask(node, "kv/txn", failure=[{"request_put": put}])
        return "confirmed the entries"

    def client(self, node: str) -> EtcdClient:
        return EtcdClient(self.machines[node], port=self.ports["client"], guarded=self._guarded)

    async def route(self, turn: int, current: str | None) -> str:
        return self.config.nodes[turn % len(self.machines)]

    async def _lead_first(self) -> bool:
        if await self._leader() != self.config.nodes[0]:
            await self.promote(self.config.nodes[0])
        return True

    async def _leader(self) -> str:
        for node in self.config.nodes:
            with contextlib.suppress(api.NodeError):
                if (await self.status(node)).role is api.Role.PRIMARY:
                    return node
        raise api.NodeError("no member is the leader")

    async def _has_role(self, node: str) -> bool:
        return (await self.status(node)).role is not api.Role.UNKNOWN

    async def _readmit(self, node: str, why: str) -> None:
        await until(f"the cluster to admit {node}", lambda: self.add_member(node))
        self.report_repair(node, f"removed the member and added it again, because {why}")

    async def _discard_data(self, machine: api.Machine) -> None:
        await database_pids(self, machine, kill=True)
        await output_of(machine, "rm", "-rf", _data_directory(machine))
        await machine.flush(machine.directory)

    async def _catch_up(self, node: str) -> None:
        """Make a linearizable read, for which the member needs a quorum and applies all committed entries."""
        await self._ask(node, "kv/range", key=_encoded("padding"))

    async def _current_peer(self, node: str) -> str:
        """Return another member that has applied all committed changes of members. Raises NodeError."""
        for peer in self.config.nodes:
            if peer != node:
                with contextlib.suppress(api.NodeError):
                    await self._catch_up(peer)
                    return peer
        raise api.NodeError("no other member has a quorum")

    def _by_node(self, answer: Mapping[str, Any]) -> dict[str, str]:
        """Return the id of each member in an answer. A member has no name until it has started."""
        ids = {member["peerURLs"][0]: member["ID"] for member in answer["members"]}
        return {node: ids[url] for node in self.config.nodes if (url := self._peer_url(node)) in ids}

    def _peer_url(self, node: str) -> str:
        return _url(self.machines[node], self.ports["peer"])

    def _identity(self, machine: api.Machine, members: Sequence[str]) -> dict[str, str]:
        """Return the flags that the server and `snapshot restore` have in common."""
        return {
            "name": machine.name,
            "data-dir": _data_directory(machine),
            "initial-advertise-peer-urls": self._peer_url(machine.name),
            "initial-cluster": ",".join(f"{node}={self._peer_url(node)}" for node in members),
        }

    async def _restore(self, nodes: Sequence[str], backup: bytes) -> str:
        """Restore stopped nodes without data as members of one new cluster, and return the tool's name."""
        number = 1 + max(self._restores[node] for node in nodes)
        self._restores |= dict.fromkeys(nodes, number)

        async def restore(machine: api.Machine) -> str:
            # Release 3.5 has moved the command to etcdutl, and 3.6 has removed it from etcdctl.
            tool = await self._tool(machine, "etcdutl", "etcdctl")
            flags = {
                **self._identity(machine, self.config.nodes),
                "initial-cluster-token": f"restore-{number}",
            }
            await file_backups.restore(
                machine,
                backup,
                lambda path: [tool, "snapshot", "restore", path, *_arguments(flags)],
                rejections=(*_BAD_SNAPSHOT, *self.corruption_messages),
            )
            return f"{PurePosixPath(tool).name} snapshot restore"

        tools = await api.together(restore(self.machines[node]) for node in nodes)
        return " and ".join(dict.fromkeys(tools))

    async def _tool(self, machine: api.Machine, *names: str) -> str:
        """Return the first of these tools that is next to the server, and so belongs to its current release."""
        directory = PurePosixPath(self._build.current(machine, "etcd")).parent
        for name in names:
            if await machine.exists(str(directory / name)):
                return str(directory / name)
        raise api.MissingError(
            f"{machine.name} has no {' or '.join(names)} in {directory}, which a backup needs: "
            f"add it to your own build, or {how_to_install('etcd')}"
        )

    async def _revision_difference(self, node: str) -> str | None:
        """Describe how a member's revision differs from one that several peers have at the same log index."""
        states = {}
        for member in self.machines:
            with contextlib.suppress(api.NodeError):  # the member is down or busy
                states[member] = await self._index_and_revision(member)
        if node not in states:
            return None
        index, revision = states.pop(node)
        revisions = {peer: theirs for peer, (their_index, theirs) in states.items() if their_index == index}
        distinct = set(revisions.values())
        if revision in distinct or len(distinct) == len(revisions):
            return None
        others = ", ".join(f"{peer} has {theirs}" for peer, theirs in revisions.items())
        return f"the revision after log entry {index} is {revision}, but {others}"

    async def _index_and_revision(self, node: str) -> tuple[int, int]:
        """Return a member's applied index and its revision at that index. Raises NodeError if it is applying."""
        # A status is not atomic: etcd reads the revision before the indexes. The second revision is therefore
        # read after the first applied index, and before the second commit index (`raftIndex`).
        first = await self._ask_status(node)
        second = await self._ask_status(node)
        index = int(first.get("raftAppliedIndex", 0))
        if not index or index != int(second.get("raftIndex", 0)):
            raise api.NodeError(f"{node} is still applying its log")
        return index, _revision(second)

    async def _hash(self, node: str, revision: int = 0) -> dict[str, Any]:
        """Hash a revision. Only 0 can select the current one if the last compaction was at that revision."""
        # Only the peers' port offers this hash in all versions.
        url = f"{_url(self.machines[node], self.ports['peer'])}/members/hashkv"
        async with (
            asking(node, aiohttp.ClientError),
            aiohttp.request("GET", url, json={"revision": revision}, raise_for_status=True) as response,
        ):
            answer: dict[str, Any] = await response.json(content_type=None)
        return answer

    async def _ask_status(self, node: str) -> dict[str, Any]:
        # This request crashes a member that has applied its own removal: etcd-io/etcd#21966.
        if node in self._leaving:
            raise api.NodeError(f"{node}: Acked does not ask a member for its status during its removal")
        return await self._ask(node, "maintenance/status")

    async def _ask(self, node: str, method: str, **request: Any) -> dict[str, Any]:
        return await _call(self.machines[node], self.ports["client"], method, **request)


async def replace_member(
    machine: api.Machine, through: api.Machine, *, client_port: int, peer_port: int
) -> dict[str, Any]:
    """Ask the member on `through` to remove the one on `machine`, and to add it again. Raises NodeError.

    Return etcd's answer, which lists the members.
    """
    urls = [_url(machine, peer_port)]
    for member in (await _call(through, client_port, "cluster/member/list"))["members"]:
        if member["peerURLs"] == urls:
            await _call(through, client_port, "cluster/member/remove", ID=member["ID"])
    return await _call(through, client_port, "cluster/member/add", peerURLs=urls)


async def _call(machine: api.Machine, port: int, method: str, **request: Any) -> dict[str, Any]:
    client = EtcdClient(machine, port=port)
    try:
        async with asking(machine.name, aiohttp.ClientError, api.OperationFailed):
            return await client.call(method, **request)
    finally:
        await client.close()


def _elements(answer: Mapping[str, Any]) -> list[int]:
    entries = sorted(answer.get("kvs", ()), key=lambda entry: int(entry["create_revision"]))
    # A put that was applied twice leaves its key at version 2. The element then appears twice in the result.
    return [
        int(base64.b64decode(entry["key"]).rpartition(b"/")[2])
        for entry in entries
        for _ in range(int(entry["version"]))
    ]


def _revision(answer: Mapping[str, Any]) -> int:
    return int(answer["header"]["revision"])


def _data_directory(machine: api.Machine) -> str:
    return f"{machine.directory}/etcd"


def _arguments(flags: Mapping[str, object]) -> list[str]:
    return [f"--{name}={value}" for name, value in flags.items()]


def _url(machine: api.Machine, port: int) -> str:
    return f"http://{endpoint(machine, port)}"


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _range(key: str) -> dict[str, str]:
    """Return the range of keys that start with "LIST/". In ASCII, "0" is the character after "/"."""
    return {"key": _encoded(f"{key}/"), "range_end": _encoded(f"{key}0")}
