"""A run, its folder and the history in it have one verdict; copies of that have the same, or none."""

import json
import shutil

import pytest
from effort import sample

from harness.api.contract import Mode
from harness.cli import command_line
from harness.record.recording import Recording
from harness.run import running
from harness.scenario import overrides, scenario_file
from harness.scenario.scenario import Scenario
from harness.search import aims, drawn_scenarios
from harness.verdict import Verdict
from nodes.systems.reference import ReferenceSystem

pytestmark = pytest.mark.slow

TEXTBOOK = ReferenceSystem.cases
COPIES = ("edn", "json", "jsonl", "parquet")


def unshape(workload: str, mode: Mode = Mode.QUORUM, **settings: str) -> Scenario:
    return Scenario(
        name="calm", mode=mode, machines="sim", workload=workload, settings=settings, time_limit_s=1.0, seed=3
    )


@pytest.fixture
def check(capsys):
    def verdict(path, *options):
        command_line.main(("check", str(path), "--json", *options))
        return Verdict(json.loads(capsys.readouterr().out)["verdict"])

    return verdict


@pytest.fixture
def verdicts(tmp_path, capsys, check):
    """Make a run; return its verdict, and those of copies of its history, which are all the same."""

    def made(scenario, targets=COPIES):
        folder = tmp_path / "run"
        folder.mkdir()
        run = running.perform(Recording(folder, scenario))
        history = folder / "history.jsonl"
        command_line.main(("export", str(folder), "--to", "edn", "--out", str(folder / "history.edn")))
        capsys.readouterr()
        assert check(folder) is check(history) is run.verdict
        command_line.main(("check", str(folder), "--json"))
        again = json.loads(capsys.readouterr().out)["checks"]
        assert [(each["checker"], each["verdict"], each["summary"]) for each in again] == [
            (each.checker, each.verdict if each.applies else None, each.summary) for each in run.checks
        ]
        shutil.copy(history, tmp_path / "copy")
        for target in targets:
            command_line.main(
                ("export", str(folder), "--to", target, "--out", str(tmp_path / f"copy.{target}"))
            )
        capsys.readouterr()
        copies = {check(tmp_path / "copy"), *(check(tmp_path / f"copy.{target}") for target in targets)}
        assert len(copies) == 1
        return run, copies.pop()

    return made


@pytest.mark.parametrize("workload", ["append", "mixed"])
def test_a_correct_run_holds_wherever_its_history_is(verdicts, workload):
    run, copy = verdicts(unshape(workload))
    assert (run.verdict, copy) == (Verdict.HOLDS, Verdict.HOLDS)


def textbook(name: str, *changes: str) -> Scenario:
    return scenario_file.load(
        TEXTBOOK / name, [overrides.of_set(change) for change in ("machines=sim", *changes)]
    )


def test_whether_a_loss_is_permitted_is_open_without_the_folder(verdicts, tmp_path, capsys):
    run, copy = verdicts(textbook("01-async-failover.yaml", "workload.name=mixed"))
    assert (run.verdict, run.permitted > 0, copy) == (Verdict.HOLDS, True, Verdict.INCONCLUSIVE)
    command_line.main(("check", str(tmp_path / "copy")))
    assert "needs the run's folder" in capsys.readouterr().out


def test_a_forbidden_loss_does_not_hold_in_a_copy(verdicts):
    run, copy = verdicts(textbook("01-async-power-cut.yaml", "settings.bug=ack-before-local-flush"))
    assert (run.verdict, run.forbidden > 0, copy) == (Verdict.VIOLATED, True, Verdict.INCONCLUSIVE)


def test_what_no_mode_permits_is_seen_in_a_copy(verdicts):
    run, copy = verdicts(unshape("mixed", bug="transaction-in-part"))
    assert (run.verdict, copy) == (Verdict.VIOLATED, Verdict.VIOLATED)


def test_a_promise_of_ones_own_is_judged_by_the_history(verdicts, check, tmp_path):
    verdicts(unshape("append"))
    options = ("--checker", "availability", "--set", "availability.longest_gap_s=0.000001")
    assert check(tmp_path / "run" / "history.jsonl", *options) is Verdict.VIOLATED


@pytest.mark.parametrize(
    "seed,bug",
    sample(
        [
            *((seed, None) for seed in range(1, 6)),
            (26, "half-of-the-members-elects"),
            (51, "snapshot-claims-too-much"),
            (60, "client-forgets-its-doubt"),
            (66, "crc-not-checked"),
        ],
        [(66, "crc-not-checked"), (26, "half-of-the-members-elects")],
    ),
)
def test_a_copy_never_says_the_opposite(verdicts, seed, bug):
    aim = drawn_scenarios.Aim() if bug is None else aims.planted(aims.of(bug))
    run, copy = verdicts(drawn_scenarios.scenario(seed, aim), targets=())
    if run.verdict is not Verdict.VIOLATED:
        assert copy is not Verdict.VIOLATED
    if run.forbidden:
        assert copy is not Verdict.HOLDS
