"""Which answers of a PostgreSQL server prove that a write has failed. A scripted server sends them to libpq."""

import asyncio
import struct

import psycopg
import pytest

from harness.api import DoesNotExist, OperationFailed
from nodes.systems.postgresql.client import PostgresClient
from nodes.systems.sql.connections import Conflict

NO_PRIVILEGE = "42501"
FAILURES = {
    NO_PRIVILEGE: OperationFailed,
    "25006": OperationFailed,
    "55P03": OperationFailed,
    "42P01": DoesNotExist,
    "40001": Conflict,
    "40P01": Conflict,
}


def message(kind: bytes, body: bytes) -> bytes:
    return kind + struct.pack("!i", len(body) + 4) + body


READY = message(b"Z", b"I")
GREETING = message(b"R", bytes(4)) + message(b"S", b"client_encoding\0UTF8\0") + READY


def error(sqlstate: str, severity: str | None, translated: str | None = None) -> bytes:
    fields = {"S": translated or severity, "V": severity, "C": sqlstate, "M": f"{severity} {sqlstate}"}
    body = "".join(f"{name}{value}\0" for name, value in fields.items() if value)
    return message(b"E", f"{body}\0".encode())


async def append(answer: bytes) -> None:
    """Write to a server that sends `answer`, and then disconnects unless it is ready for the next statement."""
    ended = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        (length,) = struct.unpack("!i", await reader.readexactly(4))
        await reader.readexactly(length - 4)
        writer.write(GREETING)
        await reader.readuntil(message(b"S", b""))
        writer.write(answer)
        if answer.endswith(READY):
            await reader.read()
        writer.close()
        await writer.wait_closed()
        ended.set()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        client = PostgresClient(f"hostaddr=127.0.0.1 port={port} sslmode=disable gssencmode=disable")
        try:
            await client.append("key", 1)
        finally:
            await client.close()
            await asyncio.wait_for(ended.wait(), 30)


@pytest.mark.parametrize(("sqlstate", "failure"), FAILURES.items())
@pytest.mark.parametrize(("severity", "translated"), [("ERROR", None), ("ERROR", "FEHLER"), (None, "ERROR")])
def test_a_write_that_was_rolled_back_has_failed(sqlstate, failure, severity, translated):
    with pytest.raises(OperationFailed) as raised:
        asyncio.run(append(error(sqlstate, severity, translated) + READY))
    assert raised.type is failure


@pytest.mark.parametrize("sqlstate", FAILURES)
@pytest.mark.parametrize(
    ("severity", "translated"), [("PANIC", None), ("FATAL", None), ("PANIC", "PANIK"), (None, "ПАНИКА")]
)
def test_the_outcome_is_unknown_after_an_error_that_ends_the_session(sqlstate, severity, translated):
    with pytest.raises(psycopg.Error, match=sqlstate):
        asyncio.run(append(error(sqlstate, severity, translated)))


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (error(NO_PRIVILEGE, "ERROR") + error("XX000", "PANIC"), "PANIC XX000"),
        (error(NO_PRIVILEGE, "ERROR"), "closed the connection"),
        (error("53100", "ERROR") + READY, "53100"),
    ],
    ids=["the rollback panics", "the rollback does not end", "the disk is full"],
)
def test_the_outcome_is_unknown_without_proof_of_a_rollback(answer, reason):
    with pytest.raises(psycopg.Error, match=reason):
        asyncio.run(append(answer))
