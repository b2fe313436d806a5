"""Checks that the machines and the system have the capabilities that a scenario's faults need.

A step that injects a fault may name a fallback, which is injected instead if its own fault is unsupported.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from msgspec.structs import replace

from harness import features, plugins
from harness.api import capabilities
from harness.api.backups import Backups
from harness.api.builtin_interfaces import Simulated
from harness.api.fault import Fault
from harness.api.interfaces import DependsOnVersion, ManagedService, ManualFailover, Membership, Switchover
from harness.api.machine import Capability, Cluster, MissingCapability
from harness.api.steps import NOTHING, Inject
from harness.api.system import System
from harness.run.steps.nemesis import Plan
from harness.scenario import assembly, plugin_facts
from harness.scenario.scenario import Scenario

BUILT_IN: Mapping[Capability, str] = {
    capabilities.Killable: "machines whose processes can be killed",
    capabilities.NamedProcesses: "machines on which a single process can be killed",
    capabilities.Pausable: "machines whose processes can be paused",
    capabilities.PowerControl: "machines that can lose power",
    capabilities.WipeableDisk: "machines that can lose their disk",
    capabilities.CrashPoints: "machines whose processes can be crashed at a crash point",
    capabilities.TracesFiles: "machines whose file operations can be traced",
    capabilities.StopsAtTriggers: "simulated machines, which can stop at a trigger",
    capabilities.FaultyDisk: "machines whose disks can be made to fail",
    capabilities.StallsFlushes: "machines whose disks can stall their flushes",
    capabilities.LoggedDisk: "local machines, whose disks can be logged",
    capabilities.TearsDirectWrites: "local machines, whose disks can tear direct writes",
    capabilities.RottingDisk: "machines on whose disks bits can flip",
    capabilities.Clocks: "machines with clocks of their own",
    capabilities.Switch: "a network whose links can be cut",
    capabilities.TrafficShaper: "a network that can delay and lose packets",
    capabilities.Cloggable: "a network that can hold back packets",
    capabilities.ResetsConnections: "a network that can break connections",
    ManagedService: "a system that can identify the server behind an endpoint",
    ManualFailover: "a system in which an operator can promote a node",
    Switchover: "a system whose primary can hand over to a replica",
    Backups: "a system that can be restored from a backup",
    Membership: "a system from which a member can be removed",
}
"""How messages describe each built-in capability. Any other capability is shown by its class name."""


def of_fields(scenario: Scenario) -> Mapping[Capability, str]:
    """Return the capabilities that the fields of a scenario need, each with the name of the field."""
    needs: dict[Capability, str] = {}
    if scenario.trace_files:
        needs[capabilities.TracesFiles] = "trace_files"
    if scenario.auto_da_alloc:
        needs[capabilities.PowerControl] = "auto_da_alloc"
    for feature in features.switched_on(scenario).values():
        needs |= dict.fromkeys(feature.needs, feature.field)
    return needs


def needed(plan: Iterable[tuple[Inject, Fault]], system: System) -> frozenset[Capability]:
    """Return the capabilities that the faults of a plan and their fallbacks need or may use."""
    capabilities: set[Capability] = set()
    for step, fault in plan:
        capabilities.update(fault.needs, fault.may_use)
        if step.otherwise not in (None, NOTHING):
            capabilities.update(_fallback(step, system)[1].needs)
    return frozenset(capabilities)


def apply_fallbacks(plan: Plan, *, cluster: Cluster, system: System) -> Plan:
    """Return the plan with each unsupported fault replaced by the fallback of its step, if there is one."""
    supported = {}
    for id_, (step, fault) in plan.items():
        if step.otherwise is None or not lacking([(step, fault)], cluster=cluster, system=system):
            supported[id_] = (step, fault)
        elif step.otherwise != NOTHING:
            supported[id_] = _fallback(step, system)
    return supported


def lacking(plan: Iterable[tuple[Inject, Fault]], *, cluster: Cluster, system: System) -> str | None:
    """Return one line that explains which faults are unsupported and why, or None if all are supported."""
    reasons = (why_lacking(step.fault, need, cluster, system) for step, fault in plan for need in fault.needs)
    return "; ".join(dict.fromkeys(filter(None, reasons))) or None


def why_lacking(user: str, capability: Capability, cluster: Cluster, system: System) -> str | None:
    """Explain why the fault or the field `user` cannot have a capability, or return None if it can."""
    if is_supported(capability, cluster, system):
        return None
    return f"{user} needs {describe(capability)}, but {_why(capability, cluster, system)}"


def describe(capability: Capability) -> str:
    """Describe a capability for use in a message."""
    return BUILT_IN.get(capability, f"the capability {capability.__name__}")


def is_supported(capability: Capability, cluster: Cluster, system: System | None) -> bool:
    """Return whether the cluster, the system or every machine has a capability.

    A capability that is listed in `Cluster.missing` is unsupported, even if its interface is implemented.
    """
    if issubclass(capability, plugins.Interface):
        return isinstance(system, capability) and not _why_too_old(capability, system)
    machines: Iterable[Any] = cluster.machines.values()
    return capability.__name__ not in cluster.missing and (
        isinstance(cluster, capability)
        or isinstance(system, capability)
        or all(isinstance(machine, capability) for machine in machines)
    )


def is_impossible(capability: Capability, cluster: Cluster, system: System) -> bool:
    """Return whether the backend or the system lacks a capability by design, and not only on this host."""
    why = cluster.missing.get(capability.__name__)
    return not is_supported(capability, cluster, system) and not isinstance(why, str)


def _fallback(step: Inject, system: System) -> tuple[Inject, Fault]:
    assert step.otherwise is not None, "the step has a fallback"
    fallback = replace(step, fault=step.otherwise, otherwise=None, options={})
    return fallback, assembly.fault(fallback, system)


def _why(capability: Capability, cluster: Cluster, system: System) -> str:
    neither = f"neither the {cluster.backend} machines nor the system {system.name} can do that"
    why = cluster.missing.get(capability.__name__) or _why_too_old(capability, system) or neither
    if isinstance(why, MissingCapability) and not isinstance(system, Simulated):
        real = [backend for backend in why.backends if not plugin_facts.is_simulator(backend)]
        why = replace(why, backends=real)
    return str(why)


def _why_too_old(capability: Capability, system: System | None) -> str:
    return system.why_too_old(capability) if isinstance(system, DependsOnVersion) else ""
