"""The losses in recorded runs keep their status, permit and rule.

`recorded_losses.tar.xz` contains run directories without their logs and reports. The runs named `sim-SEED` are
simulated (`tests.support.campaigns.black_box.scenario`). In `reference-early-confirmation`, real processes with
the bug `ack-before-replica-flush` ran `flush-pending`. The others reproduce known issues of real databases.
The saved scenarios omit their waits, which no classification depends on.
`recorded_losses.json` has the number of lost writes by run, view and classification.
"""

import json
import tarfile
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.analysis.run_analysis import build_recorded_run
from harness.api.checker import Limits
from harness.record.recording import Recording
from tests.support.campaigns.black_box import blinded
from tests.support.checkers.durability import classify_losses

EXPECTED = json.loads(Path(__file__).with_name("recorded_losses.json").read_text())


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    directory = tmp_path_factory.mktemp("runs")
    with tarfile.open(Path(__file__).with_name("recorded_losses.tar.xz")) as archive:
        for member in archive:
            path = directory / member.name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(archive.extractfile(member).read())
    return directory


def views(recording):
    """Yield the recorded run, and the same run with less evidence or without the scenario's guarantee."""
    run = build_recorded_run(recording, recording.state, Limits())
    yield "as recorded", run
    if run.guarantee:
        yield "without the guarantee", replace(run, guarantee=None)
    if run.reports:
        sampled = replace(run, statuses=recording.statuses)
        yield "black-box", blinded(sampled, named=True)
        yield "black-box, replies name no node", blinded(sampled, named=False)


def count_losses(run):
    return Counter(
        " ".join(filter(None, (loss.status, loss.permit, loss.rule))) for loss in classify_losses(run)
    )


@pytest.mark.parametrize("name", EXPECTED)
def test_the_losses_of_a_recorded_run_keep_their_classification(runs, name):
    recording = Recording(runs / name, trust=None)
    assert {view: count_losses(run) for view, run in views(recording)} == EXPECTED[name]
