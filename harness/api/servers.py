"""Helpers for adapters of real servers: settings, files on a machine, and requests to a node."""

import asyncio
import contextlib
import os
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Annotated, Any, Protocol

from msgspec import Meta

from harness.api.configuration import ServerSetting
from harness.api.machine import Machine
from harness.api.options import PortOptions
from harness.api.system import Timeout
from harness.errors import NodeError, OperationFailed, SettingError
from harness.tasks import polls

ANSWER_S = 2.0
"""How long a node may take to answer an administrative request."""

WAIT_S = 20.0
"""How long to wait for an administrative command to take effect."""

_PART_BYTES = 2 << 20
"""How much of a file one command transfers. Over SSH, its input and its output are limited to 4 MB."""

Parameter = str | int | float


FAILOVER_AFTER_S = 2.0
FailoverAfter = Annotated[
    float, Meta(gt=0, lt=3600, description="how long the primary may be unresponsive before it is replaced")
]


def failover_timeouts(failover: str, after_s: float) -> tuple[Timeout, ...]:
    """Return the `System.timeouts` entry for the setting `failover_after_s`, or () if failover is manual."""
    return () if failover == "manual" else (Timeout("failover_after_s", after_s, 1),)


class ServerOptions(PortOptions, frozen=True):
    """Adds the setting `parameters`, with which users pass configuration options directly to the server."""

    parameters: Annotated[
        Mapping[str, Any], Meta(description="options of the server itself, except addresses, paths and roles")
    ] = {}


def server_parameters(options: ServerOptions, reserved: Collection[str]) -> dict[str, Parameter]:
    """Return the setting `parameters`. Raises SettingError if it contains a name that is `reserved`."""
    for name, value in options.parameters.items():
        check_parameter(str(name), value, reserved)
    return dict(options.parameters)


def describe_given(
    given: Mapping[str, object], *, presets: Mapping[str, object], defaults: Mapping[str, object]
) -> Sequence[ServerSetting]:
    """Implement `Diagnostics.settings` for a server that cannot be queried for its settings.

    The values `given` by the scenario override Acked's `presets`, which override the `defaults`. Pass the server's
    documented defaults for the settings that affect durability.
    """
    layers = {"the server's default": defaults, "Acked's preset": presets, "the scenario": given}
    settings = {
        name: ServerSetting(name, str(value), origin)
        for origin, layer in layers.items()
        for name, value in layer.items()
    }
    return tuple(settings.values())


def check_parameter(name: str, value: object, reserved: Collection[str]) -> None:
    """Raise SettingError if the parameter's name is malformed or `reserved`, or if its value is invalid."""
    if not re.fullmatch(r"\w[\w.-]*", name, re.ASCII):
        raise SettingError("parameters", f"{name!r} is not the name of a server parameter")
    if name.lower().replace("-", "_") in (word.replace("-", "_") for word in reserved):
        raise SettingError("parameters", f"Acked sets {name} itself")
    if not isinstance(value, Parameter) or not str(value).isprintable():
        raise SettingError("parameters", f"{name} must be a number or one line of text, not {value!r}")


def timeout_s(
    parameters: Mapping[str, Parameter], name: str, *, unit_s: float = 1.0, default: str = "0"
) -> float:
    """Return a server's timeout in seconds. A bare number is a multiple of `unit_s`. Raises SettingError."""
    value = str(parameters.get(name, default))
    units = {"": unit_s, "us": 1e-6, "ms": 1e-3, "s": 1, "min": 60, "h": 3600, "d": 86400}
    match = re.fullmatch(rf"\s*([0-9]+(?:\.[0-9]*)?)\s*({'|'.join(units)})\s*", value)
    if not match:
        raise SettingError("parameters", f"{name} must be a duration, not {value!r}")
    return float(match[1]) * units[match[2]]


def server_timeout(
    parameters: Mapping[str, Parameter], name: str, *, unit_s: float = 1.0, default: float = 0
) -> Timeout:
    """Return a parameter as a `Timeout`. The lookup ignores case and treats `-` as `_`. Raises SettingError."""
    spellings = (key for key in parameters if key.lower().replace("-", "_") == name.lower().replace("-", "_"))
    name = next(spellings, name)
    seconds = timeout_s(parameters, name, unit_s=unit_s, default=str(default))
    return Timeout(f"parameters.{name}", seconds, unit_s)


def endpoint(machine: Machine, port: int) -> str:
    """Return `address:port`, with an IPv6 address in brackets."""
    return f"[{machine.address}]:{port}" if ":" in machine.address else f"{machine.address}:{port}"


def cannot_connect(server: str, error: BaseException) -> OperationFailed:
    """Return the error to raise for a failed connection. It quotes the root cause, which drivers tend to hide."""
    while error.__cause__ is not None:
        error = error.__cause__
    # For a refused connection, asyncio says only "Connect call failed", so use the message for the errno.
    reason = os.strerror(error.errno) if isinstance(error, ConnectionError) and error.errno else str(error)
    return OperationFailed(f"cannot connect to {server}: {reason or type(error).__name__}")


async def output_of(machine: Machine, *argv: str, stdin: bytes = b"") -> bytes:
    """Run a command and return its output. Raises NodeError if the command fails."""
    result = await machine.run(argv, stdin=stdin)
    if result.returncode != 0:
        reason = " ".join(result.stderr.decode(errors="replace").split()) or f"status {result.returncode}"
        raise NodeError(f"{machine.name}: {argv[0]} failed: {reason}")
    return result.stdout


class RunsCommand(Protocol):
    """A function that runs a command on a machine and returns its output, like `partial(output_of, machine)`."""

    async def __call__(self, *argv: str, stdin: bytes = b"") -> bytes:
        """Raise NodeError if the command fails."""


async def download(run: RunsCommand, path: str, start: int = 0) -> bytes:
    """Return the content of a file of any size on a machine, from the offset `start`. Raises NodeError."""
    content = bytearray()
    read = ("dd", f"if={path}", f"bs={_PART_BYTES}", "iflag=fullblock,skip_bytes", "count=1")
    while True:
        part = await run(*read, f"skip={start + len(content)}")
        content += part
        if len(part) < _PART_BYTES:
            return bytes(content)


async def upload(run: RunsCommand, path: str, content: bytes) -> None:
    """Write a file of any size on a machine, without flushing it. Raises NodeError."""
    for start in range(0, len(content) or 1, _PART_BYTES):
        write = ("dd", f"of={path}", "bs=1M", "oflag=seek_bytes", f"seek={start}")
        await run(*write, stdin=content[start : start + _PART_BYTES])


def password_variable(password: str) -> dict[str, str]:
    """Return the environment that hands a server the password of `System.require_password`, if there is one."""
    return {"ACKED_SERVER_PASSWORD": password} if password else {}


async def write_file(machine: Machine, path: str, text: str) -> None:
    """Write and flush one file. Other files are not flushed, because that could hide lost writes."""
    comparison = await machine.run(["cmp", "-s", "-", path], stdin=text.encode())
    if comparison.returncode == 0:
        return  # skip an unchanged file, because on ext4 flushing it would also make the server's files durable
    await output_of(machine, "mkdir", "-p", str(PurePosixPath(path).parent))
    await output_of(machine, "dd", f"of={path}", "conv=fsync", stdin=text.encode())


@contextlib.asynccontextmanager
async def asking(node: str, *errors: type[Exception]) -> AsyncIterator[None]:
    """Limit the time of a request, and turn a timeout, a network error or one of `errors` into NodeError."""
    expected: tuple[type[Exception], ...] = (OSError, *errors)
    try:
        async with asyncio.timeout(ANSWER_S):
            yield
    except expected as error:
        raise NodeError(f"{node}: {str(error) or 'no answer'}") from error


async def until[T](what: str, attempt: Callable[[], Awaitable[T]], *, timeout_s: float | None = WAIT_S) -> T:
    """Call `attempt` until it returns a true value, ignoring NodeErrors. Raises NodeError after `timeout_s`."""
    last_error = ""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            async for _ in polls(every_s=0.2):
                try:
                    if result := await attempt():
                        return result
                except NodeError as error:
                    last_error = f" ({error})"
    raise NodeError(f"timed out waiting for {what}{last_error}")
