"""The field `auto_da_alloc` reaches the disks and the reports, or is refused. Reports count partial writes."""

import json
from collections.abc import Iterable
from pathlib import Path

import pytest

from harness.analysis import confidence
from harness.api.capabilities import PowerControl
from harness.api.run_state import PartialWrites, Postmortem, Preparation, RunState
from harness.report import summary_text
from harness.report.document import SHORT, Span, plain
from harness.run.start import capabilities
from harness.scenario import scenario_file
from harness.verdict import Verdict
from tests.support.command import acked
from tests.support.fakes.batch import entry

SCENARIO = "name: disks\nmode: async\nauto_da_alloc: true\n"

ADAPTER = """
from collections.abc import Iterable
from pathlib import Path
from nodes.systems.sqlite.system import SqliteSystem

class Mounts(SqliteSystem):
    async def start(self, machine):
        mount = await machine.run(["findmnt", "-no", "FSTYPE,OPTIONS", "-T", machine.directory])
        with Path(__file__).with_name("mounts").open("ab") as mounts:
            mounts.write(mount.stdout)
        await super().start(machine)
"""


@pytest.fixture(autouse=True)
def _directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.long
@pytest.mark.needs("power cuts", "sqlite3")
@pytest.mark.parametrize("auto_da_alloc", [False, True])
def test_the_disks_have_the_model_that_the_reports_name(auto_da_alloc: bool) -> None:
    Path("adapter.py").write_text(ADAPTER)
    system = ("--system=./adapter.py:Mounts", "--nodes=1")
    choice = ["--set=auto_da_alloc=true"] if auto_da_alloc else []
    code, out, err = acked("verify", *system, "--scenario=all-lose-power", "-v", *choice, separate=True)
    assert code == 0, out + err
    mounts = Path("mounts").read_text().splitlines()
    assert len(mounts) > 1, "the disk was mounted again after the power cut"
    for mount in mounts:
        assert mount.startswith("ext4")
        assert ("noauto_da_alloc" in mount) != auto_da_alloc
    sentence = "The disk model was ext4 with " + ("its default" if auto_da_alloc else "noauto")
    assert sentence in out
    for directory in ("runs/latest", "runs/latest/test_cases/async-all-lose-power"):
        for report in ("report.html", "summary.md"):
            assert sentence in Path(directory, report).read_text()
    result = json.loads(Path("runs/latest/test_cases/async-all-lose-power/results.json").read_text())
    assert result["state"]["auto_da_alloc"] is auto_da_alloc


@pytest.mark.parametrize(
    "command",
    [
        "run disks.yaml",
        "verify disks.yaml",
        "verify --quick --set auto_da_alloc=true",
        "fuzz --seed 1 --seeds 1 --set auto_da_alloc=true",
    ],
)
def test_the_simulator_refuses_the_option(command: str) -> None:
    Path("disks.yaml").write_text(SCENARIO)
    code, _, err = acked(*command.split(), "--backend=sim")
    assert code == 64
    assert "the backend sim has no ext4 disks; remove auto_da_alloc" in err


def test_the_option_needs_disks_that_can_lose_power() -> None:
    assert capabilities.of_fields(scenario_file.parse(SCENARIO, "")) == {PowerControl: "auto_da_alloc"}


def test_a_report_says_which_runs_had_which_model() -> None:
    models = {"a": False, "b": True, "simulated": None}
    runs = [
        entry(name, state=RunState(preparation=Preparation(auto_da_alloc=model))).summary
        for name, model in models.items()
    ]
    strict, default = map(plain, summary_text.disk_notes(runs))
    assert strict.startswith("The disk model of a was ext4 with noauto_da_alloc")
    assert default.startswith("The disk model of b was ext4 with its default")


def in_default_output(notes: Iterable[Span]) -> list[str]:
    return [note.text for note in notes if note.level in SHORT]


@pytest.mark.parametrize(
    ("auto_da_alloc", "verdict", "shown"),
    [(False, Verdict.PASSED, False), (False, Verdict.FAILED, True), (True, Verdict.PASSED, True)],
)
def test_short_output_names_a_model_that_may_explain_the_verdict(
    auto_da_alloc: bool, verdict: Verdict, shown: bool
) -> None:
    run = entry("a", verdict, state=RunState(preparation=Preparation(auto_da_alloc=auto_da_alloc))).summary
    assert bool(in_default_output(summary_text.disk_notes([run]))) == shown


def test_a_report_counts_partial_writes_and_names_a_run_that_lacked_them() -> None:
    counts = {
        "both": PartialWrites(torn=3, short=1, intended=True),
        "neither": PartialWrites(torn=0, short=0, intended=True),
        "other": PartialWrites(torn=0, short=None, intended=False),
    }
    runs = [
        entry(name, state=RunState(postmortem=Postmortem(partial_writes=writes))).summary
        for name, writes in counts.items()
    ]
    both, neither, other = runs
    totals = ["Power cuts tore 3 writes.", "Full disks visibly shortened 1 write."]
    assert list(map(plain, summary_text.partial_writes(both))) == totals
    not_torn, not_short = in_default_output(summary_text.partial_writes(neither))
    assert not_torn.startswith("No write was torn in neither, so")
    assert not_short.startswith("No short write was seen in neither.")
    assert not in_default_output(summary_text.partial_writes(other))
    assert list(confidence.missing_torn_writes(runs)) == [not_torn]
    assert list(confidence.missing_short_writes(runs)) == [not_short]


def test_a_report_says_that_a_backend_tears_no_writes() -> None:
    state = RunState(
        postmortem=Postmortem(partial_writes=PartialWrites(torn=None, short=None, intended=False))
    )
    (sentence,) = summary_text.partial_writes(entry("a", state=state).summary)
    assert "does not tear writes" in sentence.text


FLUSHING_ADAPTER = """
from nodes.systems.sqlite.system import SqliteSystem

class Flushing(SqliteSystem):
    async def start(self, machine):
        await super().start(machine)
        await machine.flush(machine.directory, file_system=True)
"""


@pytest.mark.needs("power cuts", "sqlite3")
def test_a_power_cut_after_a_flushed_setup_is_not_a_pass() -> None:
    Path("adapter.py").write_text(FLUSHING_ADAPTER)
    options = ("--system=./adapter.py:Flushing", "--nodes=1", "--scenario=early-power-cut")
    result = acked("verify", *options, separate=True, code=2)
    assert "may have been flushed by the adapter" in " ".join(result.text.split())
