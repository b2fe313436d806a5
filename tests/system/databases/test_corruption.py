"""Each database's own check passes on intact files and finds real damage, and a server's report fails a run."""

import contextlib
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from harness import plugins
from harness.api import Mode, NodeError, System, SystemConfig, together
from harness.api.servers import output_of, until
from harness.api.system import primary_of, routed_client, set_up, status_of, wait_for_roles
from tests.support.backends.local_cluster import on_cluster
from tests.support.command import acked

pytestmark = pytest.mark.needs("power cuts")

KEY = "needle-in-a-file"

OVERWRITE = """
import pathlib, sys
directory, pattern, old, new = sys.argv[1:]
for path in pathlib.Path(directory).rglob(pattern):
    data = path.read_bytes()
    if old.encode() in data:
        path.write_bytes(data.replace(old.encode(), new.encode()))
        print(path)
"""


@contextlib.asynccontextmanager
async def intact(name, cluster, mode=Mode.ASYNC, **settings):
    """Start a system, write `KEY`, and wait until its check has passed on every node."""
    config = SystemConfig(mode=mode, nodes=tuple(cluster.machines), settings=settings, seed=0)
    system = plugins.load(System, name)(config)
    await set_up(system, cluster)
    try:
        await together(system.start(machine) for machine in cluster.machines.values())
        await system.form()
        await wait_for_roles(system)
        await until("a primary", lambda: has_primary(system), timeout_s=60)
        client = routed_client(system, 0)
        for element in range(3):
            await client.append(KEY, element)
        await client.close()
        for node in cluster.machines:
            assert (await inspect(system, node)).damage == ()
        yield system
    finally:
        await system.disconnect()


async def has_primary(system):
    return primary_of({node: await status_of(system, node) for node in system.machines}) is not None


async def inspect(system, node="n1"):
    return await until(f"the check of {node}", lambda: system.inspect(node), timeout_s=60)


async def stop(system, node="n1"):
    async def has_exited():
        return not await system.machines[node].alive()

    await system.stop(node)
    await until("the server's exit", has_exited, timeout_s=60)


async def overwrite(machine, directory, pattern, old=KEY, new="NEEDLE-IN-A-FILE"):
    changed = await output_of(machine, sys.executable, "-c", OVERWRITE, directory, pattern, old, new)
    assert changed, f"no file contains {old!r}"


async def assert_reports_corruption(system, cluster):
    logs = cluster._data.with_name("logs") / "n1"

    async def has_reported():
        with contextlib.suppress(NodeError):  # a server may notice damage only when it reads the block
            await system.inspect("n1")
        text = "".join(log.read_text(errors="replace") for log in logs.iterdir())
        return any(re.search(pattern, text) for pattern in system.corruption_messages)

    await until("the server's report", has_reported, timeout_s=60)


async def postgresql(cluster):
    async with intact("postgresql", cluster, ports={"server": 15000}) as system:
        await stop(system)
        with pytest.raises(NodeError):
            await system.inspect("n1")
        await overwrite(
            system.machines["n1"], f"{system._servers['n1'].account.home}/data/base", "[0-9]*[0-9]"
        )
        await system.start(system.machines["n1"])
        assert "invalid page" in (await inspect(system)).damage[0]
        await assert_reports_corruption(system, cluster)


async def postgresql_missing_file(cluster):
    async with intact("postgresql", cluster, ports={"server": 15000}) as system:
        server = system._servers["n1"]
        path = await server.admin.value("SELECT pg_relation_filepath('pg_largeobject')", timeout_s=60)
        await output_of(server.machine, "rm", f"{server.account.home}/data/{path}")
        await stop(system)
        await system.start(server.machine)
        assert path in (await inspect(system)).damage[0]


async def mariadb(cluster):
    async with intact("mariadb", cluster, ports={"server": 15000}) as system:
        server = system._servers["n1"]
        # A damaged root page would make the table seem not to exist, so the key must be in a leaf.
        await server.admin.execute(
            "INSERT INTO acked.acked_lists SELECT seq, seq FROM acked.seq_1_to_3000", timeout_s=60
        )
        await stop(system)
        await overwrite(server.machine, server.account.home, "acked_lists.ibd")
        await system.start(server.machine)
        assert (await inspect(system)).damage
        await assert_reports_corruption(system, cluster)


async def redis(cluster):
    await append_only_file("redis", cluster)


async def valkey(cluster):
    await append_only_file("valkey", cluster)


async def append_only_file(name, cluster):
    async with intact(name, cluster) as system:
        machine = system.machines["n1"]
        await stop(system)
        directory = system._servers["n1"].directory
        log = (await output_of(machine, "find", directory, "-name", "*.incr.aof")).decode().strip()
        for _ in range(12):  # each of these ends is torn in another place
            await output_of(machine, "truncate", "--size=-1", log)
            torn = await output_of(machine, "cat", log)
            with contextlib.suppress(NodeError):
                assert (await system.inspect("n1")).damage == ()
            assert await output_of(machine, "cat", log) == torn
        assert (await system.inspect("n1")).damage == ()
        await overwrite(machine, directory, "*.incr.aof", "*3", "?3")
        assert "format error" in (await system.inspect("n1")).damage[0]
        await system.start(machine)
        await assert_reports_corruption(system, cluster)


async def redis_snapshot(cluster):
    async with intact("redis", cluster) as system:
        server = system._servers["n1"]
        await server.ask("SAVE")
        server._parameters.values["appendonly"] = "no"
        assert (await system.inspect("n1")).damage == ()
        await overwrite(server.machine, server.directory, "dump.rdb")
        inspection = await system.inspect("n1")
        assert inspection.by == "redis-check-rdb"
        assert inspection.damage


async def etcd(cluster):
    async with intact("etcd", cluster, Mode.QUORUM, ports={"client": 15000, "peer": 15001}) as system:
        machine = system.machines["n1"]
        await stop(system)
        await overwrite(machine, machine.directory, "db")
        await system.start(machine)
        assert "but n2 has" in (await inspect(system)).damage[0]
        assert (await inspect(system, "n2")).damage == ()
        await stop(system)
        await overwrite(machine, machine.directory, "*.wal")
        await system.start(machine)
        await assert_reports_corruption(system, cluster)


async def sqlite(cluster):
    async with intact("sqlite", cluster, journal="delete") as system:
        machine = system.machines["n1"]
        await stop(system)
        await output_of(machine, "truncate", "--size=-4096", f"{machine.directory}/acked.db")
        assert (await system.inspect("n1")).damage
        await system.start(machine)
        await assert_reports_corruption(system, cluster)


async def mongodb(cluster):
    async with intact("mongodb", cluster, Mode.QUORUM, parameters={"enableTestCommands": 1}) as system:
        machine = system.machines["n1"]
        client = system.client("n1")
        await client.command(configureFailPoint="skipIndexNewRecords", mode="alwaysOn")
        await client.append("not-in-the-index", 1)
        await client.command(fsync=1)
        await client.close()
        assert (await inspect(system)).damage
        await stop(system)
        await overwrite(machine, machine.directory, "index-*.wt")
        await system.start(machine)
        await assert_reports_corruption(system, cluster)


@pytest.mark.parametrize(
    ("steps", "machines"),
    [
        pytest.param(postgresql, 2, marks=pytest.mark.needs("PostgreSQL")),
        pytest.param(postgresql_missing_file, 2, marks=pytest.mark.needs("PostgreSQL")),
        pytest.param(mariadb, 1, marks=pytest.mark.needs("mariadbd")),
        pytest.param(redis, 1, marks=pytest.mark.needs("redis-server")),
        pytest.param(redis_snapshot, 1, marks=pytest.mark.needs("redis-server")),
        pytest.param(valkey, 1, marks=[pytest.mark.long, pytest.mark.needs("Valkey")]),
        pytest.param(etcd, 3, marks=pytest.mark.needs("etcd")),
        pytest.param(sqlite, 1),
        pytest.param(mongodb, 1, marks=[pytest.mark.long, pytest.mark.needs("MongoDB")]),
    ],
)
def test_a_check_passes_until_the_files_are_damaged(tmp_path, steps, machines):
    on_cluster(steps, tmp_path, machines=machines, timeout_s=300)


SKIP_TABLE_FLUSHES = """
long readlink(const char *, char *, unsigned long);
int snprintf(char *, unsigned long, const char *, ...);
char *strstr(const char *, const char *);
char *strrchr(const char *, int);
int atoi(const char *);
void *dlsym(void *, const char *);
#define NEXT(name) ((int (*)())dlsym((void *)-1, name))

static int is_table(int fd) {
    char link[32], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    long length = readlink(link, path, sizeof path - 1);
    path[length > 0 ? length : 0] = 0;
    /* The catalogs have lower numbers. If they were damaged, the run would wait for n1 until its deadline. */
    return strstr(path, "/data/base/") && atoi(strrchr(path, '/') + 1) >= 10000;
}

int fsync(int fd) { return is_table(fd) ? 0 : NEXT("fsync")(fd); }
"""

# A power cut keeps a random part of the unflushed data, and recovery restores each page that was changed after the
# checkpoint. The clients' few pages may thus all be intact, so the adapter adds hundreds that no client changes.
ADAPTER = """
from nodes.systems.postgresql.client import TABLE
from nodes.systems.postgresql.system import PostgresSystem

ROWS = "SELECT 'unused-' || repeat(md5(n::text), 10), ARRAY[n] FROM generate_series(1, 5000) AS n"


class Postgres(PostgresSystem):
    operations = {{"checkpoint": ()}}

    async def checkpoint(self, node):
        admin = self._servers[node].admin
        await admin.execute(f"INSERT INTO {{TABLE}} {{ROWS}}", timeout_s=60)
        await admin.execute("CHECKPOINT", timeout_s=60)
        return "the checkpoint has completed"

    async def _make_server(self, machine, password):
        server = await super()._make_server(machine, password)
        start = server.account.start
        if machine.name == "n1":
            server.account.start = lambda name, *argv: start(name, "LD_PRELOAD={library}", *argv)
        return server
"""

CHECKPOINT_THEN_CUT = """
name: checkpoint-then-cut
system: ./adapter.py:Postgres
mode: semi_sync
settings: {ports: {server: 15000}, parameters: {checkpoint_flush_after: 0}}
workload: {name: append, lists: 16, length: 2, key_bytes: 300}
steps:
  - wait: {acknowledged: 300}
  - {operate: {method: checkpoint}, target: primary}
  - wait: {acknowledged: 20}
  - {power-cut: {}, target: all, as: cut}
  - heal: cut
"""


def run_checkpoint_then_cut(directory, library, code):
    (directory / "adapter.py").write_text(ADAPTER.format(library=library))
    (directory / "scenario.yaml").write_text(CHECKPOINT_THEN_CUT)
    return json.loads(acked("run", "scenario.yaml", "--json", cwd=directory, separate=True, code=code).out)


@pytest.mark.long
@pytest.mark.needs("PostgreSQL", "cc")
def test_a_checkpoint_that_flushes_no_tables_fails_as_corruption(tmp_path):
    with tempfile.TemporaryDirectory() as public:  # the server's user cannot read `tmp_path`
        Path(public).chmod(0o755)
        library = f"{public}/skip.so"
        compiler = ["cc", "-std=gnu11", "-shared", "-fPIC", "-nostdlib", "-x", "c", "-o", library, "-"]
        subprocess.run(compiler, input=SKIP_TABLE_FLUSHES, text=True, check=True)
        summary = run_checkpoint_then_cut(tmp_path, library, code=1)
    assert re.match("n1 reported corruption|amcheck found corruption on n1", summary["causes"][0]["title"])


@pytest.mark.long
@pytest.mark.needs("PostgreSQL")
def test_a_complete_checkpoint_leaves_no_corruption(tmp_path):
    summary = run_checkpoint_then_cut(tmp_path, library="", code=0)
    assert "amcheck found no damage on n1, n2, n3" in [check["summary"] for check in summary["checks"]]


WITHOUT_AMCHECK = """
from nodes.systems.postgresql.system import PostgresSystem

class WithoutAmcheck(PostgresSystem):
    async def form(self):
        await super().form()
        await self._servers["n1"].admin.execute("DROP EXTENSION amcheck")
"""


@pytest.mark.needs("PostgreSQL")
def test_a_build_without_the_checking_tool_passes_with_a_note(tmp_path):
    (tmp_path / "adapter.py").write_text(WITHOUT_AMCHECK)
    scenario = "{name: s, system: './adapter.py:WithoutAmcheck', mode: async, nodes: 1, time_limit_s: 1}"
    (tmp_path / "s.yaml").write_text(scenario)
    done = acked("run", "s.yaml", cwd=tmp_path, separate=True, code=0)
    assert "not tested for corruption: this build lacks the extension amcheck" in " ".join(done.text.split())
