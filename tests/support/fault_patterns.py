"""The fault patterns of some built-in scenarios, in mode `async` with manual failovers."""

from harness.api.configuration import FaultPattern

PATTERNS = {
    "primary-restarts": (FaultPattern.CRASH,),
    "all-lose-power": (FaultPattern.CRASH, FaultPattern.POWER_CUT),
    "flush-fails": (FaultPattern.CRASH, FaultPattern.POWER_CUT, FaultPattern.DISK_ERROR),
    "rolling-restart": (FaultPattern.SHUTDOWN,),
    "switchover": (FaultPattern.SWITCHOVER,),
    "replica-lags": (FaultPattern.FAILOVER,),
    "primary-isolated": (FaultPattern.FAILOVER, FaultPattern.PRIMARY_ALONE),
    "replicas-down": (FaultPattern.FAILOVER, FaultPattern.PRIMARY_ALONE, FaultPattern.REPLICA_CRASH),
    "replicas-stopped": (FaultPattern.FAILOVER, FaultPattern.PRIMARY_ALONE, FaultPattern.REPLICA_SHUTDOWN),
}
