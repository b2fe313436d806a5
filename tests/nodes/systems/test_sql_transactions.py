"""Transactions on the SQL systems: definite and unknown outcomes, the models of the levels, and whole runs."""

import asyncio

import pytest

from harness.api import OperationFailed, Reply, UsageError
from harness.scenario import scenario_file
from nodes.systems.sql.connections import Conflict, transact

STEPS = (("increment", "counter-0", 2), ("get", "counter-0", None), ("append", "x", 1), ("get", "x", None))


class Server:
    """A client whose method `failing` raises `error`."""

    def __init__(self, failing=None, error=None):
        self.failing, self.error, self.calls = failing, error, []

    def __getattr__(self, method):
        async def call(*args):
            self.calls.append(args[0] if method == "execute" else method)
            if method == self.failing:
                raise self.error
            return Reply(value=[[2]], node="n1", degraded=method == "commit")

        return call


def test_a_transaction_answers_with_its_reads_and_as_its_commit_does():
    reply = asyncio.run(transact(Server(), "serializable", STEPS))
    assert [answer for _, _, answer in reply.value] == [None, 2, None, [2]]
    assert (reply.node, reply.degraded) == ("n1", True)


@pytest.mark.parametrize(
    ("failing", "error", "raised", "last"),
    [
        ("append", Conflict("deadlock"), OperationFailed, "ROLLBACK"),
        ("commit", Conflict("could not serialize"), OperationFailed, "ROLLBACK"),
        ("append", ConnectionResetError(), OperationFailed, "close"),
        ("commit", ConnectionResetError(), ConnectionResetError, "commit"),
    ],
)
def test_only_an_error_of_the_commit_leaves_the_outcome_unknown(failing, error, raised, last):
    server = Server(failing, error)
    with pytest.raises(raised):
        asyncio.run(transact(server, "serializable", STEPS))
    assert server.calls[-1] == last and ("commit" in server.calls) is (failing == "commit")


@pytest.mark.parametrize(
    ("system", "model"),
    [
        ("postgresql", "snapshot-isolation"),
        ("patroni", "snapshot-isolation"),
        ("mysql", "read-committed"),
        ("mariadb", "read-committed"),
        ("reference", "strict-serializable"),
    ],
)
def test_each_system_says_what_repeatable_read_guarantees(system, model):
    text = f"{{name: a, system: {system}, mode: async, workload: bank, settings: {{isolation: repeatable-read}}}}"
    assert scenario_file.build(text, "a.yaml")[1].contract().reads.isolation == model


@pytest.mark.parametrize(
    ("system", "workload", "lacking"),
    [("postgresql", "mixed", "put, cas, add, increment"), ("redis", "bank", "txn")],
)
def test_a_workload_that_the_client_lacks_is_refused_with_the_scenario(system, workload, lacking):
    with pytest.raises(
        UsageError, match=f"{system} cannot run the workload {workload}: its client lacks {lacking}$"
    ):
        scenario_file.parse(f"{{name: a, system: {system}, mode: async, workload: {workload}}}", "a.yaml")
