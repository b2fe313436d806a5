"""The line protocol: every answer reaches its own request, and only `fail` is a failure."""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from harness.api import (
    ClientProgram,
    DoesNotExist,
    MissingError,
    NodeError,
    OperationFailed,
    Reply,
    UsageError,
)

PROGRAM = """
import json, sys
held = []
for line in sys.stdin:
    request = json.loads(line)
    f, args = request["f"], request.get("args") or [{}]
    answer = {"id": request["id"], "outcome": "ok", "value": [f, request.get("server")], **args[0]}
    if f == "exit":
        sys.exit()
    held.append({name: value for name, value in answer.items() if value != "left out"})
    while held and f != "hold":
        print(json.dumps(held.pop()), flush=True)
"""


def run_with_client(body: Callable[[Any], Awaitable[Any]]) -> Any:
    async def main() -> Any:
        program = ClientProgram([sys.executable, "-c", PROGRAM])
        await program.start()
        try:
            return await body(program.client(lambda: {"host": "h"}))
        finally:
            await program.stop()

    return asyncio.run(main())


def test_answers_may_come_in_any_order() -> None:
    assert run_with_client(lambda client: asyncio.gather(client.hold(), client.get({"degraded": True}))) == [
        Reply(value=["hold", {"host": "h"}]),
        Reply(value=["get", {"host": "h"}], degraded=True),
    ]


@pytest.mark.parametrize(
    "answer,error",
    [
        ({"outcome": "fail"}, OperationFailed),
        ({"outcome": "absent"}, DoesNotExist),
        ({"outcome": "info"}, NodeError),
        ({"outcome": "unsupported"}, UsageError),
        ({"outcome": "fine"}, NodeError),
        ({"degarded": True}, NodeError),
        ({"error": "timeout"}, NodeError),
        ({"id": "seven"}, NodeError),
        ({"value": "left out"}, NodeError),
    ],
)
def test_each_outcome_of_a_client_program_raises_its_own_error(
    answer: dict[str, Any], error: type[Exception]
) -> None:
    with pytest.raises(error) as caught:
        run_with_client(lambda client: client.get(answer))
    assert caught.type is error


def test_a_late_answer_is_ignored_and_a_program_that_exits_is_started_again() -> None:
    async def body(client: Any) -> None:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.hold(), 0.01)
        assert (await client.get()).value[0] == "get"
        with pytest.raises(NodeError, match="exited"):
            await client.exit()
        assert (await client.get()).value[0] == "get"

    run_with_client(body)


def test_a_missing_program_is_named() -> None:
    with pytest.raises(MissingError, match="no-such-client"):
        asyncio.run(ClientProgram(["no-such-client"]).start())


def test_stop_kills_a_child_that_keeps_the_output_open() -> None:
    async def main() -> None:
        program = ClientProgram(["sh", "-c", 'sleep 90 & exec "$@"', "sh", sys.executable, "-c", PROGRAM])
        await program.start()
        await asyncio.wait_for(program.stop(), 60)

    asyncio.run(main())
