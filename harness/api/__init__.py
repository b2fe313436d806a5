"""The public interface of Acked: everything that a plug-in imports.

    from harness.api import Machine, NodeError, Reply

Other packages should import from here only, because the modules behind these names may move. The functions that
limit and pace a generator are in `generators`, and the helpers for real servers in `servers`.
`docs/reference/adapter-api.md` has the part that an adapter needs.
"""

from harness.api import generators, servers, sharing
from harness.api.checker import (
    Checker,
    CheckResult,
    Finding,
    Limits,
    RecordedRun,
    doubt,
    not_judged,
    result_of,
    undecided,
    violation,
)
from harness.api.client_program import ClientProgram
from harness.api.configuration import (
    ConfigLine,
    Configuration,
    Deployment,
    Procedure,
    Remedy,
    Risk,
    ServerSetting,
)
from harness.api.contract import (
    Contract,
    Failover,
    IsolationLevel,
    Mode,
    Permit,
    Promise,
    Reads,
    Visibility,
    contract_for,
)
from harness.api.controls import (
    ClockReading,
    Clocks,
    CrashPoints,
    Killable,
    NamedProcesses,
    Pausable,
    Point,
    PowerControl,
)
from harness.api.diagnosis import Diagnosis, StoryStep, decisive
from harness.api.disks import (
    CountsUse,
    DiskFault,
    DiskProbe,
    FaultyDisk,
    HoldsFlushes,
    RepairableDisk,
    RottingDisk,
    SealedDisk,
    WipeableDisk,
    WriteCache,
)
from harness.api.episode import Effect, Episode, Hold, Proof, idle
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
from harness.api.expectation import Answer, Expectation, broken, met, not_shown
from harness.api.fault import Fault, Pin, World
from harness.api.generator import Blocked, Context, Generator, Step, Wait, stateful
from harness.api.hosts import Host, Hosts
from harness.api.machine import (
    CLIENTS,
    Ability,
    Check,
    ClockSample,
    Cluster,
    ClusterConfig,
    Completed,
    Death,
    Elsewhere,
    Link,
    Machine,
    OwnFiles,
    OwnTime,
    Process,
    UserFolders,
    Watched,
)
from harness.api.machine_kind import MachineKind
from harness.api.measurement import Copy, MeasuredCopy, Measurement
from harness.api.network import (
    Cloggable,
    PacketCounts,
    PacketFaults,
    ResetsConnections,
    Switch,
    TrafficShaper,
)
from harness.api.observer import StatusSample
from harness.api.options import Options, PortOptions
from harness.api.planning import (
    Column,
    Control,
    DefaultMatrix,
    Drawn,
    OwnFailure,
    Setup,
    Strike,
    Variant,
    Wanted,
    aimed_at,
)
from harness.api.planted_bug import Bug, Edit, Where
from harness.api.replica_group import Demotable, ReplicaGroup, ReplicatedServer
from harness.api.system import (
    Client,
    ConfigurableSystem,
    Inspection,
    NodeStatus,
    Role,
    ServerOrigin,
    System,
    SystemConfig,
    Timer,
    database_pids,
    status_of,
    wait_for_roles,
)
from harness.api.workload import COUNTER, Element, Workload, is_final_read
from harness.draws import Draws, derive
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
from harness.history.clock import Time
from harness.history.history import History
from harness.history.operation import Invocation, Operation, Outcome, Reply
from harness.ownership import claim
from harness.tasks import cancel_and_wait, together
from harness.verdict import Verdict, merge
