"""A system's YAML file: its mistakes, and how scenarios and nightly runs name it."""

import asyncio
import json
import shutil
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from harness.api import ClientProgram, LogComparison, ManualFailover, Mode, Reply, Switchover
from harness.api.machine import CommandResult
from harness.api.system import set_up
from harness.batch.record.fingerprint import fingerprint
from harness.cli import command_line
from harness.features.fuzzing import target
from harness.nightly.plan_file import load_plan
from harness.record.run_directory import SCENARIO_FILE
from harness.scenario import assembly, scenario_file
from harness.scenario.builtin import matrix
from harness.scenario.yaml_document import ScenarioError
from tests.support.planned import matrix_scenario

SCENARIO = {"name": "own", "system": "mine.yaml", "mode": "quorum"}


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return Path(
        shutil.copy(Path(__file__).parents[3] / "docs/examples/etcd/etcd.yaml", tmp_path / "mine.yaml")
    )


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        ("timeouts:", "timeout:", "3:1: timeout: .*did you mean 'timeouts'"),
        ("timeouts:", "# timeouts:", "1:1: timeouts: timeouts is missing"),
        ("election: 2", "election: soon", "3:1: timeouts: "),
        ("modes:", "mode:", "1:1: mode: .*modes"),
        ("[quorum]", "[raft]", "1:1: modes: 'raft' is not known; allowed: async"),
        ("2380", "2379", "2:1: ports: .*used twice"),
        ("automatic,", "automatic, eager_peak: true,", "4:33: contract.eager_peak: .*eager_peek"),
        ("failover: automatic, ", "", "4:1: contract.failover: failover is missing"),
        ("rejoin", "join", "7:1: requests: 'join' is not known"),
        ("{directory}", "{dir}", "9:1: start: 'dir' is not known; allowed: node"),
        ("[./client]", "./client -v", "6:1: client: client must be a list"),
        ("[./client]", "[./client, '{settings.w}']", "6:1: client: 'settings.w' is not known"),
        ("disk_mb: 512", "settings: {ports: 1}", "5:12: settings.ports: a field of this file has that name"),
        ("disk_mb: 512", "thresholds: {low: {every: 1}}", "5:.* thresholds.low: 'every' is not known"),
        ("disk_mb: 512", "crash_settings: {}", "5:1: crash_settings: unknown option"),
        ("disk_mb: 512", "thresholds: {lowest: {}}", "5:.* thresholds.lowest: unknown option"),
        ("disk_mb: 512", "background_work: {vacuum: x}", "5:1: background_work: 'vacuum' is not known"),
        (
            "disk_mb: 512",
            "background_work: {checkpoint: '('}",
            "5:1: background_work: .* is not a regular expr",
        ),
    ],
)
def test_a_mistake_has_its_line(file: Path, before: str, after: str, message: str) -> None:
    file.write_text(file.read_text().replace(before, after))
    with pytest.raises(ScenarioError, match=rf"^\S*mine.yaml:{message}"):
        scenario_file.build(SCENARIO, "a test", base=file.parent)


def test_a_scenario_changes_single_settings_and_gets_only_the_listed_requests(file: Path) -> None:
    _, system, _ = scenario_file.build({**SCENARIO, "settings": {"ports": {"peer": 9}}}, "", base=file.parent)
    assert (system.name, system.ports) == ("mine", {"client": 2379, "peer": 9})
    assert not isinstance(system, ManualFailover)


@pytest.mark.parametrize("requests", [[], ["promote"], ["compare", "switch_over"], ["version", "stop"]])
def test_the_listed_requests_decide_the_interfaces(
    file: Path, monkeypatch: pytest.MonkeyPatch, requests: list[str]
) -> None:
    _, system, _ = scenario_file.build({**SCENARIO, "settings": {"requests": requests}}, "", base=file.parent)
    interfaces = {"promote": ManualFailover, "compare": LogComparison, "switch_over": Switchover}
    for request, interface in interfaces.items():
        assert isinstance(system, interface) is (request in requests)
    monkeypatch.setattr(ClientProgram, "request", AsyncMock(return_value=Reply(value="1.0")))
    system.machines = {"n1": AsyncMock(address="n1")}
    assert asyncio.run(system.version("n1")) == ("1.0" if "version" in requests else "")
    asyncio.run(system.stop("n1"))
    assert system.machines["n1"].terminate.called is ("stop" not in requests)


def test_fuzzing_has_the_modes_of_the_file(file: Path) -> None:
    assert target.fuzz_target(system=str(file)).modes == (Mode.QUORUM,)


def test_a_nightly_run_names_its_test_cases_after_the_file(file: Path) -> None:
    plan = file.with_name("nightly.yaml")
    plan.write_text("{budget: 1m, matrix: [{systems: [mine.yaml], modes: [quorum], scenarios: [none]}]}")
    assert [each.name for each in load_plan(plan).test_cases] == ["none.mine.quorum.local"]


def test_a_new_client_or_a_changed_file_is_other_code(file: Path) -> None:
    scenario = scenario_file.parse(SCENARIO, "a test", base=file.parent)
    prints = {fingerprint(scenario)}
    for path in (file, file.with_name("client")):
        path.write_text(f"{file.read_text()}\n")
        prints.add(fingerprint(scenario))
    assert len(prints) == 3


def test_simulated_machines_neither_replace_trust_nor_start_the_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    settings = {
        "start": ["true"],
        "client": ["touch", "ran"],
        "modes": ["quorum"],
        "ports": {},
        "timeouts": {},
    }
    scenario = {**SCENARIO, "system": "program", "backend": "sim"}
    scenario["settings"] = settings | {"contract": {"failover": "manual"}}
    Path(SCENARIO_FILE).write_text(json.dumps(scenario))
    command_line.main(["run", str(tmp_path)])
    assert "only with --trust" in capsys.readouterr().err
    command_line.main(["run", str(tmp_path), "--trust"])
    assert "program cannot run on the backend sim" in "".join(capsys.readouterr())
    assert not Path("ran").exists()


@pytest.mark.parametrize(("pinned", "primary"), [((), "n2"), (("n1",), "n1")])
def test_a_replaced_primary_restarts_in_its_old_role_only_while_it_is_pinned(
    file: Path, monkeypatch: pytest.MonkeyPatch, pinned: tuple[str, ...], primary: str
) -> None:
    settings = {"start": ["server", "{primary}"], "requests": ["promote"]}
    _, system, _ = scenario_file.build({**SCENARIO, "settings": settings}, "", base=file.parent)
    monkeypatch.setattr(ClientProgram, "request", AsyncMock(return_value=Reply()))
    system.machines = {node: AsyncMock(address=node) for node in system.config.nodes}
    (old := system.machines["n1"]).name, system.pinned = "n1", pinned
    asyncio.run(system.promote("n2"))
    asyncio.run(system.start(old))
    old.start.assert_awaited_once_with("server", ["server", primary], env={})


@pytest.mark.parametrize(("output", "repairs"), [(b"", []), (b"deleted\nlock\n", [("n1", "deleted lock")])])
def test_the_repair_command_runs_before_a_restart_and_its_output_is_reported(
    file: Path, monkeypatch: pytest.MonkeyPatch, output: bytes, repairs: list[tuple[str, str]]
) -> None:
    settings = {"start": ["server"], "client": ["client"], "repair": ["fix", "{node}"], "requests": []}
    _, system, _ = scenario_file.build({**SCENARIO, "settings": settings}, "", base=file.parent)
    monkeypatch.setattr(ClientProgram, "request", AsyncMock(return_value=Reply()))
    machines = {node: AsyncMock(address=node) for node in system.config.nodes}
    for node, machine in machines.items():
        machine.name = node
    machine = machines["n1"]
    machine.run.return_value = CommandResult(returncode=0, stdout=output, stderr=b"")
    reported = []
    asyncio.run(
        set_up(system, AsyncMock(machines=machines), on_repair=lambda *repair: reported.append(repair))
    )
    asyncio.run(system.start(machine))
    asyncio.run(system.form())
    asyncio.run(system.start(machine))
    machine.run.assert_awaited_once_with(("fix", "n1"), stdin=b"")
    assert reported == repairs


@pytest.mark.parametrize(
    ("field", "summary"),
    [
        ("", "The guarantee covers corrupted data on a disk and an erased disk."),
        (
            "tolerates_damage: false,",
            "The guarantee covers an erased disk, but not corrupted data on a disk.",
        ),
        (
            "tolerates_erasure: false,",
            "The guarantee covers corrupted data on a disk, but not an erased disk.",
        ),
    ],
)
def test_the_contract_says_which_storage_faults_it_tolerates(file: Path, field: str, summary: str) -> None:
    file.write_text(file.read_text().replace("automatic,", f"automatic, {field}"))
    scenario = scenario_file.parse(json.dumps(SCENARIO | {"system": str(file)}), "own")
    assert assembly.system(scenario).contract().storage.describe(replicated=True) == summary


@pytest.fixture
def with_settings(file: Path) -> Path:
    text = file.read_text().replace("[./client]", "[client, '{x} {settings.fsync}']")
    file.write_text(
        text + "  - --fsync={settings.fsync},{settings.every}\n"
        "settings: {fsync: true, every: 1000}\n"
        "thresholds: {low: {every: 50}, middle: {every: 60}, high: {every: 80}}\n"
        "probe_settings: {every: 70}\n"
    )
    return file.parent


def test_own_settings_reach_the_commands(with_settings: Path) -> None:
    _, system, _ = scenario_file.build({**SCENARIO, "settings": {"fsync": False}}, "", base=with_settings)
    machine = AsyncMock(address="n1", directory="/disk")
    machine.name = "n1"
    system.machines = {"n1": machine}
    asyncio.run(system.start(machine))
    assert machine.start.call_args.args[1][-1] == "--fsync=false,1000"
    assert system._program._argv == ("client", "{x} false")
    with pytest.raises(ScenarioError, match="did you mean 'fsync'"):
        scenario_file.build({**SCENARIO, "settings": {"fsnc": False}}, "", base=with_settings)


@pytest.mark.parametrize(
    ("name", "every"), [("crash-points", 50), ("disk-fills", 60), ("probe", 70), ("partial-writes", 80)]
)
def test_the_matrix_uses_the_settings_for_a_scenario(with_settings: Path, name: str, every: int) -> None:
    cluster = scenario_file.parse(SCENARIO, "", base=with_settings)
    scenario = matrix_scenario(cluster, matrix.FaultScenarioId(name), 1)
    assert assembly.system(scenario).config.settings["every"] == every
