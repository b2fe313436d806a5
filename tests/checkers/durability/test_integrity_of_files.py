"""What a system's own tool finds in the files is part of the verdict."""

import pytest

from checkers.durability.integrity import Integrity
from harness.api import Inspection
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import Script, result_text

SOUND, DAMAGED = Inspection(by="fsck"), Inspection(by="fsck", damage=("page 7 is never used",))


@pytest.mark.parametrize(
    "second,fault,verdict",
    [
        (SOUND, "bit-rot", Verdict.PASSED),
        (DAMAGED, "power-cut", Verdict.FAILED),
        (DAMAGED, "flush-error", Verdict.FAILED),
        (DAMAGED, "bit-rot", Verdict.INCONCLUSIVE),
        (DAMAGED, "lying-flush", Verdict.INCONCLUSIVE),
    ],
)
def test_damage_is_a_violation_unless_a_disk_caused_it(
    second: Inspection, fault: str, verdict: Verdict
) -> None:
    script = Script(reports=False)
    script.injection(fault, "n1", at=10, until=20)
    result = Integrity().check(script.run(inspections={"n1": SOUND, "n2": second}))
    assert result.verdict is verdict
    assert ("fsck found damage on n2" in result_text(result) and "page 7" in result_text(result)) is (
        second is DAMAGED
    )


def test_a_run_without_inspections_is_not_checked() -> None:
    run = Script().run()
    assert not Integrity().fits(run)
    assert not Integrity().check(run).applies
