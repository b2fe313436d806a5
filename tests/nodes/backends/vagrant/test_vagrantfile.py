"""The Vagrantfile and the scripts beside it, as far as they go without virtual machines."""

import shutil
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from nodes.backends.vagrant.settings import PROJECT, Provider, VagrantSettings

pytestmark = pytest.mark.needs("vagrant")

Validate = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def vagrant(tmp_path: Path) -> Validate:
    """Run `vagrant validate` with variables of the environment."""
    program = shutil.which("vagrant")

    def validate(variables: Mapping[str, str], *verb: str) -> subprocess.CompletedProcess[str]:
        environment = {
            "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
            "VAGRANT_HOME": str(tmp_path / "home"),
            **variables,
        }
        return subprocess.run(
            [program, *(verb or ["validate"])],
            capture_output=True,
            check=False,
            env=environment,
            text=True,
            cwd=tmp_path,
        )

    return validate


@pytest.mark.parametrize(
    "made",
    [
        VagrantSettings(nodes=3, provider=Provider.LIBVIRT, box="a/box"),
        VagrantSettings(nodes=5, provider=Provider.LIBVIRT, box="https://example.org/a.box", data_disk=True),
        VagrantSettings(nodes=7, provider=Provider.LIBVIRT, box="a/box", emulate=True, memory_mib=256),
        VagrantSettings(nodes=9, provider=Provider.LIBVIRT, box="bento/debian-12"),
    ],
)
def test_the_vagrantfile_is_valid(made: VagrantSettings, vagrant: Validate, tmp_path: Path) -> None:
    done = vagrant(made.environment(tmp_path))
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("number", ["0", "100", "three"])
def test_a_wrong_number_of_machines_is_refused(number: str, vagrant: Validate, tmp_path: Path) -> None:
    made = VagrantSettings(nodes=3, provider=Provider.LIBVIRT, box="a/box")
    done = vagrant({**made.environment(tmp_path), "ACKED_NODES": number})
    assert done.returncode != 0
    assert number in done.stderr


@pytest.mark.parametrize(("provider", "advice"), [("libvirt", "box/build"), ("virtualbox", "set ACKED_BOX")])
def test_plain_vagrant_up_says_how_to_get_a_box(
    provider: str, advice: str, vagrant: Validate, tmp_path: Path
) -> None:
    done = vagrant(
        {
            "VAGRANT_CWD": str(PROJECT),
            "XDG_CACHE_HOME": str(tmp_path),
            "VAGRANT_DOTFILE_PATH": str(tmp_path / "dot"),
        },
        "up",
        "--provider",
        provider,
    )
    assert done.returncode != 0
    assert advice in done.stderr


@pytest.mark.parametrize("script", ["provision", "box/build", "box/set-up", "box/files/etc/acked/boot"])
def test_provisioning_scripts_are_executable_and_have_valid_syntax(script: str) -> None:
    path = PROJECT / script
    shell = path.read_text().splitlines()[0].rsplit("/", maxsplit=1)[-1].split()[-1]
    subprocess.run([shell, "-n", path], check=True)
    assert path.stat().st_mode & 0o111
