"""A simulation in a worker: its reply, and that a second run gives the same one."""

import hashlib
from pathlib import Path

import pytest

from harness.batch.execute import simulation
from harness.batch.execute.simulation import SimulationReply, SimulationRequest
from harness.features.fuzzing.scenarios import FuzzTarget, scenario
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict

SHORT = scenario(2, FuzzTarget(faults=("kill",), nodes=3, span_s=3.0))


def simulate(generated: Scenario, **more: bool) -> SimulationReply:
    return simulation.simulate(SimulationRequest(scenario=generated, limit_s=60, **more))


def test_a_simulation_that_runs_twice_gives_the_same_reply() -> None:
    reply = simulate(SHORT, twice=True)
    assert (reply.summary.verdict, reply.files) == (Verdict.PASSED, {})
    assert reply.digest and reply == simulate(SHORT)


def test_a_seed_gives_the_same_run_on_every_python() -> None:
    """Renew the hash after a change of the store, the simulator or the records, and then run `make test-conda`."""
    files = simulate(scenario(4, FuzzTarget(span_s=4.0)), with_files=True).files
    recorded = files["injections.jsonl"] + files["history.jsonl"]
    assert hashlib.sha256(recorded).hexdigest()[:16] == "f1b15823b98e9a43"


def test_a_second_run_that_differs_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    digests = iter(("one", "another"))
    monkeypatch.setattr(simulation, "digest", lambda directory: next(digests))
    summary = simulate(SHORT, twice=True).summary
    assert summary.verdict is Verdict.ERROR
    assert summary.error == "HarnessError: the same seed gave two different simulations: one and another"


def test_the_digest_changes_with_any_file_of_a_recording(tmp_path: Path) -> None:
    (tmp_path / "logs/n1").mkdir(parents=True)
    (tmp_path / "evidence").mkdir()
    seen = {simulation.digest(tmp_path)}
    for name in (
        "history.jsonl",
        "injections.jsonl",
        "steps.jsonl",
        "results.json",
        "evidence/n1.jsonl",
        "logs/n1/x",
    ):
        for data in (b"1", b"2"):
            (tmp_path / name).write_bytes(data)
            seen.add(simulation.digest(tmp_path))
    (tmp_path / "logs/n1/x").rename(tmp_path / "logs/n1/y")
    assert len({*seen, simulation.digest(tmp_path)}) == 14


def test_a_node_with_generated_bit_rot_is_rebuilt_before_the_run_ends() -> None:
    generated = scenario(2033, FuzzTarget())
    assert any(step.fault == "bit-rot" for step in generated.injections), (
        "choose a seed that generates bit-rot"
    )
    reply = simulate(generated, with_files=True)
    assert reply.summary.verdict is Verdict.PASSED and b"on a blank disk" in reply.files["injections.jsonl"]
