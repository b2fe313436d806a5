"""A system that can never run on a backend is refused in one line, before any run starts."""

from pathlib import Path

import pytest

from harness.cli import command_line

MANAGED = ("--set=settings.url_env=URL", "--set=nodes=1")


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("system", "backend", "command"),
    [
        ("postgresql", "sim", ("verify", "--scenario=primary-restarts")),
        ("postgresql", "sim", ("verify", "--config=my.conf")),
        ("postgresql", "sim", ("verify", "--backend=local", "--probe")),
        ("postgresql", "sim", ("run", "s.yaml")),
        ("postgresql", "sim", ("run", "s.yaml", "--repeat=3")),
        ("postgresql", "sim", ("nightly", "plan.yaml")),
        ("redis", "external", ("verify", "--probe")),
        ("redis", "external", ("fuzz", "--seed=1")),
        ("redis", "compose", ("run", "s.yaml")),
        ("managed", "local", ("run", "s.yaml", *MANAGED)),
    ],
)
def test_an_impossible_pair_is_refused_once(capsys, system, backend, command):
    Path("my.conf").write_text("fsync = on")
    Path("s.yaml").write_text("name: s\nmode: async")
    Path("plan.yaml").write_text("budget: 1m\nmatrix: [{faults: [kill]}]")
    code = command_line.main([*command, f"--system={system}", f"--backend={backend}"], command_line.cli)
    (line,) = "".join(capsys.readouterr()).splitlines()
    assert code == 64 and f"{system} cannot run on the backend {backend}: " in line
    assert not Path("runs").exists()
