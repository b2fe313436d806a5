"""Runs the durability checker on a scripted run."""

from checkers.durability.lost_writes import Durability
from tests.support.checkers.recorded_runs import result_text


def check(script, final_primary="n1", **fields):
    return Durability().check(script.run(final_primary, **fields))


def classify_loss(script, final_primary="n2"):
    result = check(script, final_primary)
    assert result.statistics["lost"] == 1
    (status,) = (name for name in ("permitted", "forbidden", "unproved") if result.statistics[name])
    return status, result_text(result), result
