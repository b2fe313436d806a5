"""A host whose virtual machines are stand-ins: each is a directory, and virsh, VBoxManage and ssh are scripts."""

import json
import os
from pathlib import Path

import pytest

from nodes.backends.vagrant import lifecycle, records
from nodes.backends.vagrant.power import MARK
from nodes.backends.vagrant.project import kvm

SCRIPTS = {
    "virsh": """
        shift 3; cd "$GUESTS/$2" || exit 1; echo "$1 $2" >>../calls
        case $1 in
        desc) cat description ;;
        domstate) cat state ;;
        destroy) echo shut off >state ;;
        start) echo running >state ;;
        esac""",
    "VBoxManage": """
        cd "$GUESTS/$2" || exit 1; echo "$1 $2" >>../calls
        case $1 in
        showvminfo) printf 'description="%s"\\nVMState="%s"\\n' "$(cat description)" "$(cat state)" ;;
        controlvm) echo poweroff >state ;;
        startvm) echo running >state ;;
        esac""",
    "ssh": """
        cd "$GUESTS/id-$5" || exit 255
        sh -c "sudo() { echo 'clock id-$5' >>../calls; }; sync() { :; }; $(echo "$6" | sed 's|/etc/||')" """,
}


class FakeHost:
    def __init__(self, directory: Path) -> None:
        self.dotfiles, self.guests = directory / "vagrant" / ".vagrant", directory / "guests"
        self.programs = directory / "bin"
        self.guests.mkdir()
        self.programs.mkdir()
        (self.guests / "calls").touch()
        for name, script in SCRIPTS.items():
            self.install(name, script)

    def install(self, name: str, script: str) -> None:
        (self.programs / name).write_text(f"#!/bin/sh\nGUESTS={self.guests}\n{script}\n")
        (self.programs / name).chmod(0o755)

    def vagrant_up(self, nodes: int = 3, **changes: object) -> None:
        """Create what `vagrant up` leaves behind. `changes` replace fields of each record."""
        for number in range(1, nodes + 1):
            name, vagrant_id = f"n{number}", f"id-n{number}"
            record = {"name": name, "id": vagrant_id, "provider": "libvirt", "address": f"10.0.0.{number}"}
            record |= {"host": f"10.0.1.{number}", "port": 22, "user": "vagrant", "keys": ["/my keys/a"]}
            record |= {"host_keys": ["ssh-ed25519 AAAA"], "data_disk": True, "emulated": False, **changes}
            (directory := self.dotfiles / "machines" / name / "libvirt").mkdir(parents=True)
            (directory / "id").write_text(vagrant_id)
            (directory / "acked.json").write_text(json.dumps(record))
            (guest := self.guests / vagrant_id).mkdir()
            for file, text in (("description", MARK), ("state", "running"), ("acked-machine", vagrant_id)):
                (guest / file).write_text(f"{text}\n")
        (self.dotfiles / "acked.json").write_text("{}")

    def changes(self) -> list[str]:
        """Return the calls that changed a machine."""
        calls = (self.guests / "calls").read_text().splitlines()
        return [call for call in calls if not call.startswith(("desc", "domstate", "showvminfo"))]


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeHost:
    fake = FakeHost(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{fake.programs}:{os.environ['PATH']}")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(records, "PROJECT", tmp_path / "no checkout")
    monkeypatch.setattr(lifecycle, "search_path", lambda: str(fake.programs))
    monkeypatch.setattr(kvm, "probe", lambda: kvm.Kvm(False, "no KVM"))
    return fake
