"""Reports of simulated runs say which guarantee was broken, and claim no more than the mode guarantees."""

import pytest

from tests.support.command import acked

pytestmark = pytest.mark.slow

NO_LOSS = "guarantee=no acknowledged write is lost"


def verify(directory, mode, scenario, *overrides, code):
    """Return the terminal output and the other reports of a batch, and the page of its only test case."""
    options = ("--backend=sim", f"--mode={mode}", f"--scenario={scenario}", "--seed=1", "--no-shrink")
    changes = (f"--set={override}" for override in overrides)
    outcome = acked("verify", *options, *changes, "--results", directory, code=code)
    batch = directory / "latest"
    reports = (outcome.out, (batch / "summary.md").read_text(), (batch / "report.html").read_text())
    page = (batch / "test_cases" / f"{mode}-{scenario}" / "report.html").read_text()
    return [" ".join(report.split()) for report in reports], page


@pytest.mark.parametrize(("mode", "covered"), [("async", False), ("semi_sync_memory", False), ("sync", True)])
def test_storage_faults_are_covered_only_if_a_write_must_be_on_a_second_disk(tmp_path, mode, covered):
    _, page = verify(tmp_path, mode, "primary-restarts", code=0)
    assert ("The guarantee covers corrupted data on a disk and an erased disk." in page) is covered
    assert ("corrupted data or an erased disk can lose writes" in page) is not covered


def test_a_mode_has_not_broken_its_guarantee_if_only_the_scenario_forbids_the_loss(tmp_path):
    reports, _ = verify(tmp_path, "async", "primary-destroyed", NO_LOSS, code=1)
    for report in reports:
        assert "The mode async lost writes that you expected to survive" in report
        assert "broke its guarantee" not in report


def test_a_mode_has_broken_its_guarantee_if_it_forbids_the_loss_too(tmp_path):
    bug = "settings.bug=ack-before-replica-flush"
    reports, _ = verify(tmp_path, "sync", "flush-pending", NO_LOSS, bug, code=1)
    assert all("The mode sync broke its guarantee" in report for report in reports)


def test_a_deleted_key_that_returns_on_one_node_is_not_summarized_as_no_loss(tmp_path):
    reports, _ = verify(
        tmp_path, "semi_sync", "primary-restarts", "settings.bug=deletes-not-replayed", code=1
    )
    for report in reports:
        assert "acknowledged writes, but the nodes ended with different data" in report
        assert "none was lost" not in report
