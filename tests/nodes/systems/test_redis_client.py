"""The outcomes that the client of Redis reports, against a server that answers from a script."""

import asyncio

import pytest

from harness.api import OperationFailed
from nodes.systems.redis.client import ErrorReply, RedisClient, ReplicaWait

PONG, HANG_UP, SILENCE = b"+PONG\r\n", b"", None


def converse(calls, *answers, **options):
    """Let a server give one answer to each command, and return the commands with their connection's number."""
    script, commands, handlers = list(answers), [], []

    async def serve(reader, writer):
        handlers.append(asyncio.current_task())
        number = len(handlers)
        while header := await reader.readline():
            lines = [await reader.readline() for _ in range(2 * int(header[1:]))]
            commands.append(f"{number}: " + " ".join(line.decode().strip() for line in lines[1::2]))
            if (answer := script.pop(0)) is not SILENCE:
                writer.write(answer)
                if not answer.endswith(b"\r\n"):
                    break
        writer.close()

    async def main():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server, asyncio.timeout(30):
            client = RedisClient("n1", "127.0.0.1", server.sockets[0].getsockname()[1], **options)
            await calls(client, commands)
            await client.close()
            await asyncio.gather(*handlers)

    asyncio.run(main())
    assert not script
    return commands


def append_raises(error, match=None):
    async def calls(client, _):
        with pytest.raises(error, match=match):
            await client.append("key", 1)

    return calls


def test_a_client_logs_in_writes_and_reads_on_one_connection():
    async def calls(client, _):
        await client.append("kéy", 7)
        assert (await client.peek(["kéy", "other"])).value == [[7, 10], []]

    answers = b"+OK\r\n", PONG, b":1\r\n", b"*2\r\n$1\r\n7\r\n$2\r\n10\r\n", b"*0\r\n"
    commands = converse(calls, *answers, password="word")  # noqa: S106
    assert commands[:4] == ["1: AUTH word", "1: PING", "1: RPUSH kéy 7", "1: LRANGE kéy 0 -1"]


@pytest.mark.parametrize("answers", [[b"-LOADING wait\r\n"], [HANG_UP], [PONG, b"-READONLY a replica\r\n"]])
def test_a_write_has_failed_if_it_was_not_sent_or_was_refused(answers):
    converse(append_raises(OperationFailed), *answers)


@pytest.mark.parametrize("answer", [HANG_UP, b":1", b"HTTP/1.1 400\r\n"])
def test_the_outcome_of_a_write_without_a_whole_answer_is_unknown(answer):
    converse(append_raises(ConnectionError), PONG, answer)


def test_an_error_of_wait_does_not_make_the_write_a_failure():
    wait = ReplicaWait(replicas=1, timeout_ms=5, ignore_count=False)
    converse(append_raises(ErrorReply, "UNBLOCKED"), PONG, b":1\r\n", b"-UNBLOCKED demoted\r\n", wait=wait)


def test_the_write_after_a_timeout_goes_over_a_new_connection():
    async def calls(client, commands):
        waiting = asyncio.create_task(client.append("key", 1))
        while len(commands) < 2:
            await asyncio.sleep(0.001)
        waiting.cancel()
        await asyncio.wait([waiting])
        await client.append("key", 2)

    commands = converse(calls, PONG, SILENCE, PONG, b":2\r\n")
    assert commands == ["1: PING", "1: RPUSH key 1", "2: PING", "2: RPUSH key 2"]
