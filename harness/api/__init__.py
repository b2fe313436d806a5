"""What an adapter imports from Acked.

    from harness.api import Machine, NodeError, Reply

To test a new database, write an adapter: a subclass of `System`, as described in `docs/reference/adapter-api.md`.
The module `servers` has helpers for real database servers.

The authors of other plugins import from one module each: `harness.api.fault`, `harness.api.checker`,
`harness.api.workload` or `harness.api.backend`.
"""

from harness.api import servers
from harness.api.background import BackgroundWork, Counted, Level, Thresholds
from harness.api.backups import Backups
from harness.api.capabilities import NamedProcesses
from harness.api.clients import Client, ClientProgram
from harness.api.configuration import ServerSetting
from harness.api.contract import Contract, Failover, IsolationLevel, Mode, Visibility, contract_for
from harness.api.injection import Effect, Evidence, LogPosition, Restore
from harness.api.interfaces import (
    ClientRouting,
    ColdStandby,
    DependsOnVersion,
    Diagnostics,
    Inspection,
    LogComparison,
    Maintenance,
    ManagedService,
    ManualFailover,
    Membership,
    NodeEvents,
    ServerConfiguration,
    ServerOrigin,
    Switchover,
)
from harness.api.leaderless import LeaderlessSystem
from harness.api.machine import Cluster, CommandResult, Machine, OwnFiles, Process, UserDirectories
from harness.api.options import HARMLESS, Options, PortOptions
from harness.api.replica_group import Demotable, ReplicaGroup, ReplicatedServer
from harness.api.system import NodeStatus, Role, System, SystemConfig, Timeout, Traits, wait_for_roles
from harness.api.workload import COUNTER
from harness.errors import (
    DoesNotExist,
    MissingError,
    NodeError,
    OperationFailed,
    SettingError,
    UnsupportedCheck,
    UsageError,
)
from harness.history.operation import Reply
from harness.masking import learn_secrets, new_password
from harness.tasks import together

__all__ = [
    "COUNTER",
    "HARMLESS",
    "BackgroundWork",
    "Backups",
    "Client",
    "ClientProgram",
    "ClientRouting",
    "Cluster",
    "ColdStandby",
    "CommandResult",
    "Contract",
    "Counted",
    "Demotable",
    "DependsOnVersion",
    "Diagnostics",
    "DoesNotExist",
    "Effect",
    "Evidence",
    "Failover",
    "Inspection",
    "IsolationLevel",
    "LeaderlessSystem",
    "Level",
    "LogComparison",
    "LogPosition",
    "Machine",
    "Maintenance",
    "ManagedService",
    "ManualFailover",
    "Membership",
    "MissingError",
    "Mode",
    "NamedProcesses",
    "NodeError",
    "NodeEvents",
    "NodeStatus",
    "OperationFailed",
    "Options",
    "OwnFiles",
    "PortOptions",
    "Process",
    "ReplicaGroup",
    "ReplicatedServer",
    "Reply",
    "Restore",
    "Role",
    "ServerConfiguration",
    "ServerOrigin",
    "ServerSetting",
    "SettingError",
    "Switchover",
    "System",
    "SystemConfig",
    "Thresholds",
    "Timeout",
    "Traits",
    "UnsupportedCheck",
    "UsageError",
    "UserDirectories",
    "Visibility",
    "contract_for",
    "learn_secrets",
    "new_password",
    "servers",
    "together",
    "wait_for_roles",
]
