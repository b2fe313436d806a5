"""`acked cluster`, as far as it goes without virtual machines."""

from pathlib import Path
from typing import Any

import pytest

from harness.cli import batches, command_line
from harness.scenario.scenario import Scenario
from harness.verdict import ExitCode
from nodes.backends.vagrant import backend, settings
from nodes.backends.vagrant.settings import Provider, VagrantSettings


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the cluster of these tests would be kept."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    return tmp_path / "acked" / "cluster"


def refusal_message(capsys: pytest.CaptureFixture[str], *args: str) -> str:
    assert command_line.main(["cluster", *args]) == ExitCode.USAGE
    error = capsys.readouterr().err
    assert "Traceback" not in error
    return error


@pytest.mark.parametrize("verb", ["up", "status", "reset", "down"])
def test_cluster_commands_require_the_vagrant_option(verb: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert "--vagrant" in refusal_message(capsys, verb)


@pytest.mark.parametrize("verb", [("status",), ("reset",), ("ssh", "n1")])
def test_without_a_cluster_the_error_says_how_to_make_one(
    verb: tuple[str, ...], directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert "acked cluster up --vagrant" in refusal_message(capsys, *verb, "--vagrant")


def test_down_without_a_cluster_says_so_and_succeeds(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command_line.main(["cluster", "down", "--vagrant"]) == ExitCode.PASSED
    assert "no cluster" in capsys.readouterr().out


def test_a_machine_that_is_not_there_is_named(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    settings.save(VagrantSettings(nodes=3, provider=Provider.LIBVIRT, box="a/box"), directory)
    assert "'n4': there are n1, n2, n3" in refusal_message(capsys, "ssh", "--vagrant", "n4")


def test_a_cluster_with_other_settings_is_not_touched(
    directory: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    wanted = VagrantSettings(nodes=3, provider=Provider.LIBVIRT, box="a/box")
    monkeypatch.setattr(backend, "prepare", lambda *_, **__: wanted)
    settings.save(VagrantSettings(nodes=5, provider=Provider.LIBVIRT, box="a/box"), directory)
    assert "acked cluster down --vagrant" in refusal_message(capsys, "up", "--vagrant")


@pytest.mark.parametrize(
    ("options", "why"),
    [
        (("--provider", "virtualbox"), "needs --box: a file, a URL or a name"),
        (("--box", "gone.box"), "there is no such file"),
        (("--box", "a/box", "--package", "postgresql"), "cannot be combined with --box"),
    ],
)
def test_a_wrong_choice_of_a_box_is_refused(
    options: tuple[str, ...], why: str, directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert why in refusal_message(capsys, "up", "--vagrant", *options)
    assert not directory.exists()


def test_verify_prints_its_plan_before_it_starts_machines(
    directory: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    settings.save(VagrantSettings(nodes=1, provider=Provider.LIBVIRT, box="a/box", emulate=True), directory)

    def plan(*options: str) -> str:
        argv = ["verify", "--backend", "vagrant", "--results", str(tmp_path / "runs"), *options]
        assert command_line.main(argv) == ExitCode.USAGE, "one machine is too few"
        return "".join(capsys.readouterr())

    assert all(part in plan() for part in ("21 runs", "Without KVM", "all-lose-power", "flush-fails"))
    assert "7 runs" in plan("--mode", "quorum")
    assert "3 runs" in plan("--fault", "pause:primary")
    assert "Without KVM" not in plan("--mode", "quorum", "--scenario", "none")


def test_on_emulated_machines_a_configuration_meets_every_failure_and_its_clients_wait_longer(
    directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings.save(VagrantSettings(nodes=3, provider=Provider.LIBVIRT, box="a/box", emulate=True), directory)
    (file := tmp_path / "postgresql.conf").write_text("fsync = on\n")
    calls: list[tuple[Any, ...]] = []
    monkeypatch.setattr(batches, "ask_server", lambda *_: ())
    monkeypatch.setattr(batches, "execute", lambda *arguments: calls.append(arguments))

    def plan(backend: str, *options: str) -> dict[str | None, Scenario]:
        command_line.main(["verify", *(f"--backend={each}" for each in backend.split()), *options])
        return {run.fault: run.scenario for run in calls[-1][0].suite.runs}

    assert {each.operation_timeout_s for each in plan("vagrant").values()} == {1, 10}, (
        "the probe waits longer"
    )
    assert plan("vagrant")["primary-destroyed"].settings == {"lease_ms": 4800, "election_ms": 6400}
    assert plan("vagrant", "--set", "settings.lease_ms=500")["primary-destroyed"].settings == {
        "lease_ms": 500
    }
    assert plan("local")["primary-destroyed"].settings == {}
    postgresql = ("--system", "postgresql", "--config", str(file))
    test_cases = plan("vagrant", *postgresql)
    assert (
        test_cases["flush-pending"].operation_timeout_s
        == test_cases["primary-destroyed"].operation_timeout_s
        == 5
    )
    assert not any("modes" in line or "Without KVM" in line for line in calls[-1][2].outline)
    (pause,) = plan("vagrant", *postgresql, "--fault", "pause:primary")["pause"].faults
    assert pause.for_s is not None and pause.for_s > 5
    assert (
        plan("vagrant", *postgresql, "--set", "operation_timeout_s=2")[
            "primary-destroyed"
        ].operation_timeout_s
        == 2
    )
    test_cases = plan("ssh vagrant", *postgresql)
    assert test_cases["primary-destroyed"].operation_timeout_s == 5
    assert "flush-pending" not in test_cases, "the disks of hosts cannot fail"
