"""An adapter whose known-bad configuration loses nothing, so that its scenario cannot pass in any mode."""

from msgspec.structs import replace

from harness.api.contract import Mode
from harness.api.planning import KnownBadConfiguration
from nodes.systems.reference import ReferenceSystem


class KnownBadStore(ReferenceSystem):
    traits = replace(
        ReferenceSystem.traits,
        known_bad_configurations=(KnownBadConfiguration("primary-restarts", Mode.ASYNC),),
    )
