"""The machines as a file of hosts, which is read as it was meant."""

from pathlib import Path

from msgspec.structs import replace

from harness.history.record.recording import Recording
from harness.run.lifecycle import perform
from harness.scenario import hosts_file, scenario_file
from harness.verdict import Verdict
from nodes.backends.vagrant.lifecycle import VirtualMachines
from nodes.backends.vagrant.settings import Provider, VagrantSettings


def test_the_nodes_file_describes_the_same_hosts_as_the_vagrant_cluster(tmp_path: Path) -> None:
    vms = VirtualMachines(VagrantSettings(nodes=3, provider=Provider.LIBVIRT, box="a/box"), tmp_path)
    hosts = vms.hosts
    file = tmp_path / "nodes.yaml"
    file.write_text(vms.nodes_file())
    plain = tuple(replace(host, device="") for host in hosts.hosts)
    assert hosts_file.load(file) == replace(hosts, hosts=plain)
    assert all(host.device for host in hosts.hosts)


def test_the_side_by_side_scenario_passes_in_simulation(tmp_path: Path) -> None:
    file = Path(__file__).parents[4] / "vagrant" / "side-by-side.yaml"
    result = perform(Recording(tmp_path, replace(scenario_file.load(file), backend="sim")))
    assert result.verdict is Verdict.PASSED
