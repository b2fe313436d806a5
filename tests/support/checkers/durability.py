"""Runs the durability checker on a scripted run."""

from checkers.durability.lost_writes import Durability
from tests.support.checkers.recorded_runs import result_text


def check(script, survivor="n1", **fields):
    return Durability().check(script.run(survivor, **fields))


def judge(script, survivor="n2"):
    result = check(script, survivor)
    assert result.figures["lost"] == 1
    (status,) = (name for name in ("permitted", "forbidden", "unproved") if result.figures[name])
    return status, result_text(result), result
