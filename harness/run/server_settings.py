"""Starts a user's system once before it is tested, to query a server's settings or find a deployment's nodes.

A backend must run in a dedicated process, so `ask` and `discover` run this module as a child process.
"""

import asyncio
import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import cast

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from harness import files, interpreter, masking, plugins
from harness.api import ServerSetting
from harness.api.backend import Backend, Hosts
from harness.api.configuration import Configuration
from harness.api.deployed_system import DeployedSystem
from harness.api.interfaces import ServerConfiguration
from harness.api.machine import ClusterConfig, UnexpectedExit
from harness.api.system import System, set_up
from harness.errors import AckedError, HarnessError, MissingError, NodeError, UsageError
from harness.masking import Mask
from harness.record.run_directory import LOGS
from harness.scenario import assembly
from harness.scenario.scenario import Scenario, node_names
from harness.tasks import cancel_and_wait, run_to_completion

_POLL_S = 0.1
_PROGRESS_S = 5.0
_ERRORS = {error.__name__: error for error in (UsageError, MissingError)}


class _Request(Struct):
    scenario: Scenario
    hosts: Hosts | None
    directory: str


class _Reply(Struct):
    answers: tuple[ServerSetting, ...] = ()
    discovered: Scenario | None = None
    error: str = ""
    kind: str = ""
    notes: tuple[str, ...] = ()
    waiting_for: str = ""
    """If set, this line only reports progress, and the actual reply follows."""


def ask(scenario: Scenario, hosts: Hosts | None, directory: Path) -> Configuration:
    """Return the scenario's configuration with the server's settings added. `directory` must be empty.

    Raises UsageError if the server rejects the configuration, and another AckedError if the server cannot start.
    """
    assert scenario.config is not None, "the scenario must have a configuration"
    unanswered = replace(scenario, config=replace(scenario.config, answers=()))
    reply = _call_child(_Request(unanswered, hosts, str(directory)))
    mask = Mask(scenario)
    if not reply.error:
        return replace(scenario.config, answers=reply.answers)
    if reply.kind in _ERRORS:
        raise _ERRORS[reply.kind](mask.text(". ".join((reply.error, *reply.notes))))
    logs = (files.read(path).decode(errors="replace") for path in sorted(directory.glob(f"{LOGS}/*/*.log")))
    pattern = cast(type[ServerConfiguration], plugins.load(System, scenario.system)).refusal
    if refusal := describe_refusal(scenario.config, pattern, "\n".join((*logs, reply.error))):
        raise UsageError(mask.text(". ".join((refusal.rstrip("."), *reply.notes))))
    raise NodeError(mask.text(f"{scenario.system} did not come up with this configuration: {reply.error}"))


def discover(
    scenario: Scenario, directory: Path, on_wait: Callable[[str], None]
) -> tuple[Scenario, Sequence[str]]:
    """Start a deployment. Return the scenario with its roles, and lines for the user. Raises an AckedError.

    Every few seconds, `on_wait` is called with a clause that says why this has not finished yet.
    """
    reply = _call_child(_Request(scenario, None, str(directory)), on_wait)
    if reply.discovered is None:
        raise _ERRORS.get(reply.kind, NodeError)(Mask(scenario).text(reply.error))
    return reply.discovered, reply.notes


def describe_refusal(config: Configuration, pattern: str, output: str) -> str | None:
    """Return the file, line and reason if a server's output shows that it rejected a setting, or else None."""
    reasons = dict.fromkeys(" ".join(line[1].split()) for line in re.finditer(pattern, output, re.MULTILINE))
    if not reasons:
        return None
    # If a reason ends in `password='`, remove the `=`. Otherwise `Mask`, which hides secrets, would treat the
    # rest of the message as a quoted password.
    reason = "; ".join(re.sub(r"='\.?$", "'", reason) for reason in reasons)
    words = re.findall(r"[a-z]\w*", reason.lower().replace("-", "_"))
    applied = {setting.name.replace("-", "_"): setting.origin for setting in config.taken}
    named = (origins[word] for origins in (applied, config.left_out) for word in words if word in origins)
    where = next(named, config.label)
    return f"{where}: the server rejects this configuration: {reason}"


def _call_child(request: _Request, on_wait: Callable[[str], None] = lambda reason: None) -> _Reply:
    argv = ("setpriv", "--pdeathsig=KILL", *interpreter.command("-m", __name__))
    pipe = subprocess.PIPE
    with (
        tempfile.TemporaryFile() as log,
        subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=log, start_new_session=True) as child,
    ):
        assert child.stdin and child.stdout, "both are pipes"
        try:
            with contextlib.suppress(BrokenPipeError), child.stdin:
                child.stdin.write(msgspec.json.encode(request))
            for line in child.stdout:
                reply = msgspec.json.decode(line, type=_Reply)
                if reply.waiting_for:
                    on_wait(reply.waiting_for)
            child.wait()
        except BaseException:
            os.killpg(child.pid, signal.SIGINT)  # the child removes what it has created
            child.wait()
            raise
        log.seek(0)
        errors = log.read()
    if child.returncode != 0:
        reason = " | ".join(errors.decode(errors="replace").splitlines()[-3:])
        raise HarnessError(
            Mask(request.scenario).text(f"could not start a server to test the configuration: {reason}")
        )
    return reply


def _send(reply: _Reply) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(reply) + b"\n")
    sys.stdout.buffer.flush()


async def _report_waits(describe: Callable[[], Awaitable[str]]) -> None:
    while True:
        await asyncio.sleep(_PROGRESS_S)
        with contextlib.suppress(NodeError):
            _send(_Reply(waiting_for=await describe()))


async def _start_and_discover(scenario: Scenario, backend: Backend, directory: Path) -> _Reply:
    system = assembly.system(scenario)
    cluster = backend.cluster(ClusterConfig(names=(), directory=directory))
    assert isinstance(system, DeployedSystem), "only a deployment is discovered"
    progress = asyncio.create_task(_report_waits(lambda: asyncio.sleep(0, "the images are being loaded")))
    try:
        await cluster.up()
        await cancel_and_wait(progress)
        progress = asyncio.create_task(_report_waits(system.describe_wait))
        with masking.withhold():
            await set_up(system, cluster)
            fields, lines = await system.discover()
    finally:
        await cancel_and_wait(progress)
        await run_to_completion(cluster.down())
    return _Reply(discovered=replace(scenario, **fields), notes=tuple(lines))


async def _start_and_ask(scenario: Scenario, backend: Backend, directory: Path) -> _Reply:
    system = assembly.system(scenario)
    unexpected_exits = list[UnexpectedExit]()
    (node,) = node_names(1)
    reason = "no answer"
    cluster = backend.cluster(
        ClusterConfig(
            names=(node,),
            directory=directory,
            ip=scenario.ip,
            disk_mb=assembly.disk_mb(scenario, system),
            ports=system.ports,
            on_unexpected_exit=unexpected_exits.append,
        )
    )
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(cluster.down)
        await cluster.up()
        stack.enter_context(masking.withhold())
        stack.push_async_callback(system.disconnect)
        try:
            await set_up(system, cluster)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(scenario.ready_s + assembly.patience_s(scenario)):
                    await system.start(cluster.machines[node])
                    while not unexpected_exits:
                        try:
                            return _Reply(tuple(await cast(ServerConfiguration, system).settings(node)))
                        except NodeError as error:
                            reason = str(error)
                        await asyncio.sleep(_POLL_S)
            raise NodeError(replace(unexpected_exits[0], log="").description if unexpected_exits else reason)
        except (NodeError, UsageError) as error:
            release = await system.which_release(node) if isinstance(system, ServerConfiguration) else ""
            if release:
                error.add_note(release)
            raise


def _serve() -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell ignores it in background jobs
    request = msgspec.json.decode(sys.stdin.buffer.read(), type=_Request)
    try:
        backend = assembly.backend(request.scenario, request.hosts)
        _send(_Reply(waiting_for="the images are being pulled, built or exported"))
        backend.enter()
        start = _start_and_ask if request.scenario.config else _start_and_discover
        reply = asyncio.run(start(request.scenario, backend, Path(request.directory)))
    except AckedError as error:
        notes = tuple(getattr(error, "__notes__", ()))
        reply = _Reply(error=str(error), kind=type(error).__name__, notes=notes)
    _send(reply)


if __name__ == "__main__":
    _serve()
