"""Tests on virtual machines. Only `make test-vm` collects them: it sets ACKED_VM."""

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

from nodes.agent.linux import kernel
from nodes.backends.vagrant import lifecycle
from nodes.backends.vagrant.backend import VagrantBackend
from nodes.backends.vagrant.lifecycle import VirtualMachines

collect_ignore_glob = [] if os.environ.get("ACKED_VM") else ["test_*.py"]


@pytest.fixture(scope="session", autouse=True)
def own_cache(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep the tests from the user's cluster. They share only the boxes."""
    boxes, cache = lifecycle.cache() / "boxes", tmp_path_factory.mktemp("cache")
    boxes.mkdir(parents=True, exist_ok=True)
    (cache / "acked").mkdir()
    (cache / "acked" / "boxes").symlink_to(boxes)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(cache))
        patch.setenv("VAGRANT_DOTFILE_PATH", str(cache / ".vagrant"))
        yield


@pytest.fixture(scope="session")
def bring_up() -> Callable[..., AbstractContextManager[VirtualMachines]]:
    """Bring machines up, and move this process into their network. They end with it at the latest."""

    @contextmanager
    def up(nodes: int, *, data_disk: bool = True) -> Iterator[VirtualMachines]:
        with pytest.MonkeyPatch.context() as patch, kernel.opened(Path("/proc/self/ns/net")) as host:
            patch.setenv("ACKED_DATA_DISK", str(int(data_disk)))
            with VagrantBackend().provision(nodes, print):
                VagrantBackend().enter()
                try:
                    yield lifecycle.existing()
                finally:
                    kernel.setns(host, kernel.CLONE_NEWNET)

    return up
