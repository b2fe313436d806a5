"""Known defects that can be planted in the reference store, to test that Acked finds them.

Each bug is a small edit of the store's source, which `nodes.systems.planting` applies to a temporary copy. The
store itself has no options that enable bugs, so a run contains only the bug that was requested.
"""

from collections.abc import Mapping

from harness.api.planning import Bug
from nodes.reference.bugs import (
    acknowledgement,
    deletes,
    disks,
    elections,
    maintenance,
    operations,
    outcomes,
    published,
    recovery,
)

_FILES = (acknowledgement, elections, recovery, outcomes, disks, published, maintenance, deletes, operations)

BUGS: Mapping[str, Bug] = {bug.name: bug for file in _FILES for bug in file.BUGS}
"""All planted bugs of the store, by name."""
