"""What a host needs for virtual machines, and who removes them. Vagrant and libvirt are stand-ins here."""

import os
import subprocess
from pathlib import Path

import pytest

from harness.errors import MissingError, NodeError, UsageError
from nodes.backends.vagrant import backend, lifecycle, settings
from nodes.backends.vagrant.backend import VagrantBackend
from nodes.backends.vagrant.lifecycle import VirtualMachines
from nodes.backends.vagrant.settings import Provider, VagrantSettings

PROGRAMS = ("ssh", "virsh", "qemu-img", backend.QEMU, "libvirtd", "dnsmasq", "iptables")
PLAIN = VagrantSettings(nodes=3, provider=Provider.LIBVIRT, box="a/box")


def vagrant(directory: Path, plugins: str) -> None:
    (directory / "vagrant").write_text(f"#!/bin/sh\necho '{plugins}'\n")
    (directory / "vagrant").chmod(0o755)


@pytest.fixture(autouse=True)
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    directory = tmp_path / "bin"
    directory.mkdir()
    for name in PROGRAMS:
        (directory / name).symlink_to("/bin/true")
    vagrant(directory, "vagrant-libvirt (0.12.2, global)")
    monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(backend, "search_path", lambda: str(directory))
    monkeypatch.setattr(
        backend, "probe", lambda: backend.Kvm(False, "/dev/kvm does not exist: processors are emulated")
    )
    return directory


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What the backend has had the hypervisor do."""
    made: list[str] = []

    async def up(vms: VirtualMachines, _: object) -> None:
        settings.save(vms.settings, vms.directory)
        (vms.directory / "nodes.yaml").touch()
        made.append("up")

    async def destroy(*_: object) -> None:
        made.append("down")

    monkeypatch.setattr(backend, "prepare", lambda *_: PLAIN)
    monkeypatch.setattr(VirtualMachines, "up", up)
    monkeypatch.setattr(lifecycle.Vagrant, "destroy", destroy)
    return made


def test_all_missing_prerequisites_are_named_at_once(programs: Path) -> None:
    for name in ("vagrant", "virsh", "qemu-img"):
        (programs / name).unlink()
    with pytest.raises(MissingError, match=r"(?s)hashicorp\.com/vagrant/install.*libvirt-clients qemu-utils"):
        backend.prepare(3, print)


def test_vagrant_is_asked_for_its_plugin(programs: Path) -> None:
    vagrant(programs, "No plugins installed.")
    with pytest.raises(MissingError, match="vagrant plugin install vagrant-libvirt"):
        backend.prepare(3, print, box="a/box")


def test_the_host_check_asks_vagrant_itself_for_the_libvirt_plugin(programs: Path) -> None:
    (programs / "id").write_text("#!/bin/sh\necho 1000\n")  # an ordinary user installs nothing
    (programs / "id").chmod(0o755)
    script = Path(__file__).parents[4] / ".ci" / "host"
    assert "vagrant" not in subprocess.run([script, "vm"], capture_output=True, check=False, text=True).stderr
    vagrant(programs, "No plugins installed.")
    assert (
        "vagrant-libvirt"
        in subprocess.run([script, "vm"], capture_output=True, check=False, text=True).stderr
    )


@pytest.mark.parametrize("box", ["bento/debian-12", "https://example.org/a.box", "a.box"])
def test_a_box_is_a_name_a_url_or_a_file(box: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("a.box").touch()
    made = backend.prepare(3, print, provider=Provider.VIRTUALBOX, box=box)
    assert made.box == (str(tmp_path / box) if box == "a.box" else box)
    assert not (made.host_key or made.private or made.data_disk or made.emulate)


def test_only_root_with_a_built_box_gets_a_private_hypervisor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for suffix in ("box", "key", "host"):
        (tmp_path / f"a.{suffix}").touch()
    built = str(tmp_path / "a.box")
    for user, box, private in ((0, built, True), (0, "a/name", False), (1000, built, False)):
        monkeypatch.setattr(os, "geteuid", lambda user=user: user)
        assert backend.prepare(3, print, box=box).private is private


def test_machines_that_a_command_brought_up_are_removed_after_an_error_too(calls: list[str]) -> None:
    with pytest.raises(KeyboardInterrupt), VagrantBackend().provision(3, print):
        with VagrantBackend().provision(3, print):  # a run of that command
            pass
        assert calls == ["up"]
        raise KeyboardInterrupt
    assert calls == ["up", "down"]
    assert not settings.cluster_directory().exists()


def test_machines_that_the_user_brought_up_stay(calls: list[str]) -> None:
    settings.save(PLAIN, settings.cluster_directory())
    with pytest.raises(UsageError, match="has not finished"), VagrantBackend().provision(3, print):
        pass
    (settings.cluster_directory() / "nodes.yaml").touch()
    with VagrantBackend().provision(3, print):
        pass
    with (
        pytest.raises(UsageError, match="5 nodes need one machine each"),
        VagrantBackend().provision(5, print),
    ):
        pass
    assert calls == []


def test_the_machines_of_a_killed_command_are_replaced(calls: list[str]) -> None:
    left = VagrantSettings(nodes=1, provider=Provider.LIBVIRT, box="a/box", temporary=True)
    settings.save(left, settings.cluster_directory())
    with VagrantBackend().provision(3, print):
        assert calls == ["down", "up"]


def test_a_failed_removal_is_reported_and_raises_no_error(
    calls: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> None:
        raise NodeError("libvirtd is gone")

    monkeypatch.setattr(lifecycle.Vagrant, "destroy", refuse)
    said: list[str] = []
    with VagrantBackend().provision(3, said.append):
        pass
    assert "were not removed: libvirtd is gone" in said[-1]


def test_one_command_at_a_time_has_the_machines(monkeypatch: pytest.MonkeyPatch) -> None:
    with lifecycle.lock_cluster(), monkeypatch.context() as stranger:
        stranger.delenv("ACKED_VAGRANT_RESERVED")
        with (
            pytest.raises(UsageError, match="another command is using"),
            VagrantBackend().provision(3, print),
        ):
            pass


def test_machines_do_not_outlive_their_private_hypervisor() -> None:
    ended = VagrantSettings(nodes=3, provider=Provider.LIBVIRT, box="/a.box", private=True)
    settings.save(ended, settings.cluster_directory())
    assert lifecycle.existing() is None
    assert lifecycle.remove(print)
    assert not settings.cluster_directory().exists()


def test_without_kvm_three_modes_and_five_failures_run_by_default(monkeypatch: pytest.MonkeyPatch) -> None:
    assert VagrantBackend().default_matrix().modes == ("async", "semi_sync", "sync")
    first, *fault_scenarios = VagrantBackend().default_matrix().fault_scenarios
    assert (first, len(fault_scenarios)) == ("probe", 5)
    monkeypatch.setattr(backend, "probe", lambda: backend.Kvm(True, "usable"))
    assert VagrantBackend().default_matrix().modes == VagrantBackend().default_matrix().fault_scenarios == ()
