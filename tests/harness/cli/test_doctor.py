"""What `acked doctor` says of a host, and whether it says that a verification can run."""

import json
from pathlib import Path

import pytest

from harness.api.machine import Check
from harness.cli import command_line
from harness.cli.commands import doctor
from nodes.local import LocalCluster

pytestmark = pytest.mark.slow

ALL_WELL = [
    Check(what, True, "/bin/x", needed=True)
    for what in ("ip", "nft", "unshare", "mount", "namespaces", "machines")
]


def examine(monkeypatch: pytest.MonkeyPatch, checks: list[Check], folder: Path) -> list[Check]:
    monkeypatch.setattr(LocalCluster, "probe_host", lambda folder: checks)
    return list(doctor.examine(folder))


def test_a_host_with_all_that_is_needed_can_verify(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    findings = examine(monkeypatch, [*ALL_WELL, Check("power cuts", False, "run as root")], tmp_path)
    assert command_line.main(["doctor", "--results", str(tmp_path)]) == 0
    needed = {finding.what for finding in findings if finding.needed}
    assert needed == {"Python", "setpriv", *(check.what for check in ALL_WELL)}


@pytest.mark.parametrize("missing", sorted(check.what for check in ALL_WELL))
def test_without_one_of_them_it_can_not(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, missing: str
) -> None:
    checks = [Check(check.what, check.what != missing, "install it", needed=True) for check in ALL_WELL]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(LocalCluster, "probe_host", lambda folder: checks)
    assert command_line.main(["doctor"]) == 2


def test_the_disk_is_measured_where_runs_will_be(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    details = {c.what: c.detail for c in examine(monkeypatch, [], tmp_path / "not" / "there" / "yet")}
    assert int(details["disk flushes"].split()[0]) > 0
    assert f"at {tmp_path}" in details["free space"]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("ok,code", [(True, 0), (False, 2)])
def test_the_exit_code_and_the_object_agree(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
    ok: bool,
    code: int,
) -> None:
    monkeypatch.chdir(tmp_path)
    checks = [Check("machines", ok, "said by the kernel", needed=True), *ALL_WELL[:-1]]
    monkeypatch.setattr(LocalCluster, "probe_host", lambda folder: checks)
    assert command_line.main(["doctor", "--json"]) == code
    told = json.loads(capsys.readouterr().out)
    assert told["verify"] is ok
    assert {"what": "machines", "ok": ok, "needed": True, "detail": "said by the kernel"} in told["checks"]
    assert command_line.main(["doctor"]) == code
    lines = capsys.readouterr().out.splitlines()
    assert f"{'ok' if ok else 'missing':<8} machines       said by the kernel" in lines
    assert lines[-1].startswith(
        "acked verify can run here" if ok else "acked verify can't run here: machines missing"
    )


def test_a_trial_that_fails_is_a_row_and_no_traceback(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def fail(folder: Path) -> None:
        raise BlockingIOError(11, "no more processes")

    monkeypatch.setattr(LocalCluster, "probe_host", fail)
    row = Check("machines", False, "the trial failed: [Errno 11] no more processes", needed=True)
    assert row in list(doctor.examine(tmp_path))
