"""A cluster's settings: saved, loaded, and passed to Vagrant."""

from pathlib import Path

import pytest

from harness.errors import DamagedError
from nodes.backends.vagrant import settings
from nodes.backends.vagrant.lifecycle import VirtualMachines
from nodes.backends.vagrant.settings import Provider, VagrantSettings

PLAIN = VagrantSettings(nodes=3, provider=Provider.LIBVIRT, box="a/box")


def test_settings_survive_saving_and_loading(tmp_path: Path) -> None:
    made = VagrantSettings(
        nodes=5, provider=Provider.VIRTUALBOX, box="/a.box", host_key="/a.host", memory_mib=500
    )
    settings.save(made, tmp_path / "cluster")
    assert settings.load(tmp_path / "cluster") == made


def test_there_is_no_cluster_where_none_was_made(tmp_path: Path) -> None:
    assert settings.load(tmp_path) is None


def test_damaged_settings_are_reported_with_their_file(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text('{"nodes": "many"}')
    with pytest.raises(DamagedError, match=r"cluster\.json"):
        settings.load(tmp_path)


def test_the_settings_are_passed_to_vagrant_in_its_environment(tmp_path: Path) -> None:
    made = VagrantSettings(nodes=5, provider=Provider.VIRTUALBOX, box="/a.box", emulate=True, memory_mib=200)
    environment = made.environment(tmp_path)
    assert environment["ACKED_NODES"] == "5"
    assert environment["ACKED_BOX"] == "/a.box"
    assert environment["ACKED_DATA_DISK"] == "0"
    assert environment["ACKED_EMULATE"] == "1"
    assert environment["ACKED_MEMORY_MIB"] == "200"
    assert environment["VAGRANT_DEFAULT_PROVIDER"] == "virtualbox"


def console(directory: Path, name: str) -> list[str]:
    return VirtualMachines(
        VagrantSettings(nodes=2, provider=Provider.LIBVIRT, box="a/box"), directory
    ).console(name)


def test_the_console_tail_has_the_last_lines_without_blank_ones(tmp_path: Path) -> None:
    settings.save(PLAIN, tmp_path)
    lines = [f"line {number}\n\n" for number in range(100)]
    (tmp_path / settings.CONSOLES / "n1.log").write_text("".join(lines))
    tail = console(tmp_path, "n1")
    assert tail[-1] == "line 99"
    assert 5 < len(tail) < 50
    assert console(tmp_path, "n2") == []


def test_a_console_that_cannot_be_read_says_so(tmp_path: Path) -> None:
    settings.save(PLAIN, tmp_path)
    (tmp_path / settings.CONSOLES / "n1.log").mkdir()
    assert "cannot be read" in console(tmp_path, "n1")[0]
