"""The entry point of the kind `vagrant`."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from harness.api.contract import Mode
from harness.api.machine import Cluster, ClusterConfig
from harness.api.machine_kind import MachineKind
from harness.api.planning import DefaultMatrix
from harness.errors import AckedError, UsageError
from nodes.vagrant import kvm, lifecycle, preparation, settings
from nodes.vagrant.lifecycle import VirtualMachines
from nodes.vagrant.vagrant import OnProgress

_EMULATED_FAILURES = (
    "probe",
    "primary-restarts",
    "all-lose-power",
    "primary-lost",
    "primary-cut-off",
    "flush-fails",
)
_EMULATED_MODES = (Mode.ASYNC, Mode.SEMI_SYNC, Mode.SYNC)
_TIME_LIMIT_S = 12.0
_EMULATED_SERVER_TIMEOUT_S = 5.0
"""A client logs in anew after each time-out, and an emulated server needs seconds for the logins of all."""
_EMULATED_TIMER_S = 11.0
_EMULATED_RATE = 60.0
"""More operations would leave a machine's one processor no time for Acked's commands."""


class VagrantMachines(MachineKind):
    """Runs clusters on virtual machines."""

    @property
    def patience_s(self) -> float:
        existing = settings.load(settings.cluster_folder())
        return settings.PATIENCE_S if existing is None else existing.patience_s

    def default_matrix(self) -> DefaultMatrix:
        vms = lifecycle.existing()
        if vms.settings.emulate if vms else not kvm.probe().usable:
            why = "Without KVM, only these run by default. --mode and --failure choose others."
            return DefaultMatrix(
                failures=_EMULATED_FAILURES,
                time_limit_s=_TIME_LIMIT_S,
                modes=_EMULATED_MODES,
                why=why,
                saves_time=True,
                server_timeout_s=_EMULATED_SERVER_TIMEOUT_S,
                timer_s=_EMULATED_TIMER_S,
                rate=_EMULATED_RATE,
            )
        return DefaultMatrix(time_limit_s=_TIME_LIMIT_S)

    @contextmanager
    def provision(self, nodes: int, say: OnProgress) -> Iterator[None]:
        with lifecycle.reserved() as outermost:
            vms = lifecycle.existing()
            if outermost and (vms is None or vms.settings.temporary):
                with _temporary(nodes, say):
                    yield
            else:
                _require(nodes)
                yield

    def enter(self) -> None:
        """Move this process into the machines' network, if that is private."""
        if (vms := lifecycle.existing()) and vms.private:
            vms.private.enter_network()

    def cluster(self, config: ClusterConfig) -> Cluster:
        from nodes.vagrant.cluster import VagrantCluster

        return VagrantCluster(config, _require(len(config.names)))


def _require(nodes: int) -> VirtualMachines:
    vms = lifecycle.require()
    if vms.settings.nodes < nodes:
        raise UsageError(
            f"{nodes} nodes need as many machines, and {vms.settings.nodes} are up: "
            "run `acked cluster down --vagrant` first"
        )
    if not vms.complete():
        raise UsageError("`acked cluster up --vagrant` has not finished: run it again, or run `down`")
    return vms


@contextmanager
def _temporary(nodes: int, say: OnProgress) -> Iterator[None]:
    """Bring machines up, and remove them at the end. A failure of that must not cost the caller its verdict."""
    begun = time.monotonic()
    wanted = replace(preparation.prepare(nodes, say), temporary=True)
    lifecycle.remove(say)  # what a killed command has left
    try:
        say(f"Starting {nodes} virtual machines. Acked removes them when this command ends.")
        asyncio.run(VirtualMachines(wanted, settings.cluster_folder()).up(lambda _: None))
        say(f"The machines are up after {time.monotonic() - begun:.0f} s.")
        yield
    finally:
        try:
            lifecycle.remove(lambda _: None)
        except AckedError as error:
            say(f"The virtual machines were not removed: {error}. Run `acked cluster down --vagrant`.")
