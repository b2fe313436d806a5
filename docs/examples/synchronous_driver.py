"""Replaces `send` in the adapter of `acked system new`, and calls a synchronous driver in a thread."""

import asyncio
import json
import socket

from harness import api


async def send(address, port, *command):
    return await asyncio.to_thread(send_blocking, address, port, command)


def send_blocking(address, port, command):
    try:
        connection = socket.create_connection((address, port), timeout=30)
    except OSError as error:
        raise api.OperationFailed(f"nothing was sent: {error}") from error
    with connection, connection.makefile() as stream:
        connection.sendall(json.dumps(command).encode() + b"\n")
        answer = json.load(stream)
    if "refused" in answer:
        raise api.OperationFailed(answer["refused"])
    return answer
