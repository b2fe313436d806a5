"""The public interface of Acked: everything that a plugin imports.

    from harness.api import Machine, NodeError, Reply

Plugins should import only from this package, because the modules inside it may move. To test a new database,
write an adapter: a subclass of `System`, as described in `docs/reference/adapter-api.md`. The module `generator`
controls the number and rate of a workload's operations, and `servers` has helpers for real database servers.
"""

from harness.api import generator, servers, sharing
from harness.api.backend import Backend, Host, Hosts
from harness.api.capabilities import (
    Activity,
    ClockReading,
    Clocks,
    Cloggable,
    CountsDiskUse,
    CrashPoint,
    CrashPoints,
    DiskFault,
    DiskProbe,
    FaultyDisk,
    Killable,
    Moment,
    NamedProcesses,
    PacketCounts,
    PacketFaults,
    Pausable,
    Point,
    PowerControl,
    ReleasesEarlierFlushes,
    RepairableDisk,
    ResetsConnections,
    RottingDisk,
    SealedDisk,
    ShowsActivity,
    StallsFlushes,
    StopsAtTriggers,
    Switch,
    TracesFiles,
    TrafficShaper,
    Trigger,
    WipeableDisk,
    WriteCache,
)
from harness.api.checker import (
    Answer,
    Checker,
    CheckResult,
    Diagnosis,
    Expectation,
    ExplanationStep,
    Finding,
    Limits,
    LossSite,
    RecordedRun,
    Uncertainty,
    broken,
    decisive,
    inconclusive_finding,
    inconclusive_result,
    met,
    not_applicable,
    not_shown,
    result_of,
    violation,
)
from harness.api.clients import ClientProgram
from harness.api.compose import Compose
from harness.api.configuration import (
    ConfigLine,
    Configuration,
    Copy,
    Deployment,
    Fix,
    MeasuredCopy,
    Measurement,
    Procedure,
    Risk,
    ServerSetting,
)
from harness.api.contract import (
    Contract,
    CopyRules,
    Failover,
    FailoverRules,
    Guarantee,
    IsolationLevel,
    Mode,
    Permit,
    ReadRules,
    Reads,
    Visibility,
    contract_for,
)
from harness.api.events import (
    Applied,
    Cause,
    Damaged,
    Degraded,
    Elected,
    Medium,
    NodeEvent,
    Restored,
    Started,
    SteppedDown,
    Stored,
    Truncated,
    Waiting,
)
from harness.api.fault import Fault, Pin, World
from harness.api.fault_scenario import FaultScenario
from harness.api.generator import Blocked, Context, Generator, Step, Wait, stateful
from harness.api.injection import Effect, Evidence, Injection, Stall, idle
from harness.api.machine import (
    CLIENTS,
    Capability,
    Check,
    ClockSample,
    Cluster,
    ClusterConfig,
    CommandResult,
    DetectsUnreachableMachines,
    HasSimulatedTime,
    Link,
    LogTime,
    Machine,
    MissingCapability,
    OwnFiles,
    Process,
    UnexpectedExit,
    UserDirectories,
)
from harness.api.observer import StatusSample
from harness.api.options import HARMLESS, Options, PortOptions
from harness.api.planning import (
    Bug,
    DefaultMatrix,
    Edit,
    FuzzSpec,
    InjectionSpec,
    KnownBadConfiguration,
    Setup,
    SetupConstraints,
    Where,
)
from harness.api.protocol import ProtocolOutcome, ProtocolSearch, ProtocolSimulator, ProtocolViolation
from harness.api.replica_group import Demotable, ReplicaGroup, ReplicatedServer
from harness.api.server_failures import Absence, AbsenceKind
from harness.api.system import (
    Client,
    ConfigurableSystem,
    DeployedSystem,
    Inspection,
    NodeStatus,
    OnRepair,
    RecoveryWait,
    Repair,
    Role,
    ServerOrigin,
    System,
    SystemConfig,
    Timeout,
    database_pids,
    status_of,
    wait_for_roles,
)
from harness.api.workload import COUNTER, Element, Workload, is_final_read
from harness.errors import (
    AckedError,
    DoesNotExist,
    HarnessError,
    MissingError,
    NodeError,
    OperationFailed,
    SettingError,
    UsageError,
)
from harness.files import claim
from harness.history.history import History, Invocation, Operation, Outcome, Reply, Time
from harness.randomness import Draws, derive
from harness.tasks import cancel_and_wait, together
from harness.verdict import Verdict, merge
