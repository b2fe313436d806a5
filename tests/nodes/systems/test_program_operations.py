"""The commands for backups and members in a system's YAML file, and its upgrades."""

import asyncio
import json
import subprocess
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from harness import api
from harness.scenario import scenario_file
from harness.scenario.yaml_document import ScenarioError

SYSTEM = """modes: [quorum]
ports: {client: 2379}
timeouts: {election: 2}
contract: {failover: automatic}
client: [client]
requests: [version]
settings: {version: "1.0"}
start: ["server-{settings.version}", "{primary}"]
corruption_messages: [bad checksum]
"""
BACKUPS = """take_backup: [cp, -r, "{directory}", "{backup}"]
restore_backup: [cp, -r, "{backup}", "{directory}"]
"""
MEMBERS = """remove_member: [echo, "{node} removes {target.node}"]
add_member: [sh, -c, "echo no room for {target.host} >&2; exit 3"]
"""


class Machine:
    """Runs commands on this host, and has a directory in place of a disk."""

    def __init__(self, name, parent):
        self.name = name
        self.address = f"{name}.test"
        self.directory = parent / name
        self.directory.mkdir()
        self.alive = AsyncMock(return_value={1})
        self.flush = AsyncMock()
        self.start = AsyncMock()

    async def run(self, argv, *, stdin=b"", timeout_s=30, env=None):
        done = await asyncio.to_thread(subprocess.run, argv, input=stdin, capture_output=True, check=False)
        return api.CommandResult(returncode=done.returncode, stdout=done.stdout, stderr=done.stderr)

    async def exists(self, path):
        return await asyncio.to_thread(Path(path).exists)


def build(directory, text, **settings):
    (directory / "mine.yaml").write_text(text)
    scenario = {"name": "own", "system": "mine.yaml", "mode": "quorum", "settings": settings}
    _, system, _ = scenario_file.build(scenario, "a test", base=directory)
    system.machines = {node: Machine(node, directory) for node in system.config.nodes}
    return system


@pytest.fixture
def answers(monkeypatch):
    """The status that the client program gives for each node. Its other answers have the same epoch."""
    statuses = {node: {"role": "replica", "epoch": 7} for node in ("n1", "n2", "n3")}

    async def request(self, fields):
        status = statuses[fields["server"]["node"]]
        return api.Reply(value=status) if fields["f"] == "status" else api.Reply(epoch=status["epoch"])

    monkeypatch.setattr(api.ClientProgram, "request", request)
    return statuses


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (BACKUPS.splitlines()[0], "10:1: take_backup: take_backup needs the command restore_backup as well"),
        (MEMBERS.splitlines()[1], "10:1: add_member: add_member needs the command remove_member as well"),
        (BACKUPS.replace('"{backup}", ', ""), "11:1: restore_backup: .* placeholder such as {backup}"),
        (BACKUPS.replace("{backup}", "{file}"), "10:1: take_backup: 'file' is not known; allowed: .*backup"),
        (MEMBERS.replace("target.node", "node"), "10:1: remove_member: .* such as {target.node}"),
        (MEMBERS.replace("target.host", "backup"), "11:1: add_member: 'backup' is not known"),
        ("take_backup: cp a b", "10:1: take_backup: take_backup must be a list"),
        ("upgrade_to: 2.0", "10:1: upgrade_to: upgrade_to must be a string"),
        ('upgrade_to: "1.0"', "10:1: upgrade_to: the nodes already start with version 1.0"),
    ],
)
def test_a_mistake_has_its_line(tmp_path, text, message):
    with pytest.raises(ScenarioError, match=rf"^\S*mine.yaml:{message}"):
        build(tmp_path, SYSTEM + text)


@pytest.mark.parametrize(
    ("before", "after", "text", "message"),
    [
        ("-{settings.version}", "", 'upgrade_to: "2"', "needs the placeholder {settings.version} in `start`"),
        ("[version]", "[]", 'upgrade_to: "2"', "needs `version` in `requests`"),
        ("failover: automatic", "copies: 2, on_disk: true", BACKUPS, "needs a system with a primary"),
    ],
)
def test_an_operation_that_the_rest_of_the_file_cannot_support_is_refused(
    tmp_path, before, after, text, message
):
    with pytest.raises(ScenarioError, match=rf"mine.yaml:10:1: .*{message}"):
        build(tmp_path, SYSTEM.replace(before, after) + text)


@pytest.mark.parametrize("text", ["", BACKUPS, MEMBERS, BACKUPS + MEMBERS])
def test_the_commands_decide_the_interfaces(tmp_path, text):
    system = build(tmp_path, SYSTEM + text)
    assert isinstance(system, api.Backups) is (BACKUPS in text)
    assert isinstance(system, api.Membership) is (MEMBERS in text)
    assert not isinstance(system, api.Maintenance)


def back_up(system):
    data = system.machines["n1"].directory / "data"
    data.mkdir()
    (data / "log").write_text(json.dumps([1, 2]))
    return asyncio.run(system.take_backup("n1"))


def test_a_backup_is_restored_on_every_node_and_the_epochs_keep_increasing(tmp_path, answers):
    system = build(tmp_path, SYSTEM + BACKUPS)
    backup = back_up(system)
    assert asyncio.run(system.status("n1")).epoch == 7
    (tmp_path / "n1/data").rename(tmp_path / "erased")
    asyncio.run(system.restore_cluster(backup))
    for node, machine in system.machines.items():
        assert [path.name for path in machine.directory.iterdir()] == ["data"]
        assert (machine.directory / "data/log").read_text() == "[1, 2]"
        machine.flush.assert_awaited_once_with(machine.directory, file_system=True)
        answers[node]["epoch"] = 2
    answers["n3"]["epoch"] = 0
    assert [asyncio.run(system.status(node)).epoch for node in answers] == [9, 9, 0]
    assert asyncio.run(system.client("n1").append("key", 3)).epoch == 9


@pytest.mark.parametrize(
    ("output", "error"), [("bad checksum", api.OperationFailed), ("unknown flag", api.NodeError)]
)
def test_a_failed_restore_is_a_rejection_only_if_the_tool_reports_corruption(tmp_path, output, error):
    command = ["sh", "-c", f"echo {output} >&2; exit 1", "{backup}"]
    system = build(tmp_path, SYSTEM + BACKUPS, restore_backup=command)
    with pytest.raises(error, match=output):
        asyncio.run(system.restore_cluster(back_up(system)))


@pytest.mark.parametrize(("program", "message"), [("true", "wrote no backup"), ("false", "status 1")])
def test_a_failed_backup_leaves_nothing_behind(tmp_path, program, message):
    system = build(tmp_path, SYSTEM + BACKUPS, take_backup=[program, "{backup}"])
    with pytest.raises(api.NodeError, match=message):
        asyncio.run(system.take_backup("n1"))
    assert not list((tmp_path / "n1").iterdir())


def test_a_backup_does_not_wait_for_a_server_that_is_down(tmp_path):
    system = build(tmp_path, SYSTEM + BACKUPS)
    machine = system.machines["n1"]
    machine.alive.return_value = set()
    run = machine.run

    async def hang_in_the_tool(argv, **options):
        return await (asyncio.Event().wait() if argv[0] == "cp" else run(argv, **options))

    machine.run = hang_in_the_tool
    with pytest.raises(api.NodeError, match="n1 went down during the backup"):
        asyncio.run(system.take_backup("n1"))


def test_members_are_changed_on_the_primary_and_a_failure_has_an_unknown_outcome(tmp_path, answers):
    system = build(tmp_path, SYSTEM + MEMBERS)
    with pytest.raises(api.OperationFailed, match="no node reports that it is the primary"):
        asyncio.run(system.remove_member("n1"))
    answers["n2"]["role"] = "primary"
    assert asyncio.run(system.remove_member("n1")) == "n2 removes n1"
    with pytest.raises(api.NodeError, match=r"n2: sh exited with status 3: no room for n1\.test"):
        asyncio.run(system.add_member("n1"))
    asyncio.run(system.start(system.machines["n1"]))
    assert system.machines["n1"].start.call_args.args[1] == ["server-1.0", "n2.test"]


def test_only_an_upgraded_node_starts_the_new_version(tmp_path):
    system = build(tmp_path, SYSTEM, upgrade_to="2.0")
    assert system.upgrades()
    assert asyncio.run(system.upgrade("n2")) == "2.0"
    for machine in system.machines.values():
        asyncio.run(system.start(machine))
    programs = [machine.start.call_args.args[1][0] for machine in system.machines.values()]
    assert programs == ["server-1.0", "server-2.0", "server-1.0"]
