"""The agent: the server through which the harness controls a remote host during one run.

The agent listens on a Unix socket, and the module `attach` connects each SSH channel to that socket. The agent
serves a single harness, which it recognizes by a token. If that harness is disconnected for too long, the agent
cleans up the host and exits. If the agent is killed, its parent process cleans up. If both are killed, a separate
watchdog process cleans up.

A request is {"id", "call", "args", "kwargs"}. `call` is the dotted path of a coroutine of `HostService`. The reply
is {"id", "result"} or {"id", "error", "text"}, where `error` names a class of `harness.errors`. The message
{"cancel": ID} cancels a request, which then gets no reply.

The first frame of a connection is the *hello*, {"token", "received", "patience_s"}. `received` counts the messages
that the harness has received, and `patience_s` is how long the agent waits for a reconnect. The agent answers with
{"instance", "received"}, or with {"refused"} if it serves another token. A hello of {"evict": true} makes the
agent exit whichever harness it serves. The frame {"over": true} ends the run.
"""

import asyncio
import fcntl
import json
import os
import secrets
import signal
import subprocess
from contextlib import suppress
from operator import attrgetter
from pathlib import Path

from harness import interpreter
from harness.errors import AckedError, HarnessError, NodeError
from harness.interpreter import Imports
from nodes.agent.attach import LOCK, READ_BYTES, SOCKET
from nodes.agent.cleanup import clean, heal, log
from nodes.agent.firewall import LEASE_S, ManagementPath
from nodes.agent.host import OUTAGE_MARKER, HostService
from nodes.agent.injectors import clock
from nodes.agent.linux import kernel
from nodes.agent.protocol import Frame, FrameDecoder, FrameError, ReliableStream, encode

_FIRST_CONNECTION_S = 60.0


class AgentServer:
    """Serves one run.

    `leftovers` lists what could not be removed when the host was cleaned at startup. It is None if that cleanup
    was skipped.
    """

    def __init__(self, directory: Path, leftovers: tuple[str, ...] | None) -> None:
        self._directory = directory
        self._leftovers = leftovers
        self._stream = ReliableStream()
        self._service = HostService(directory, self._post)
        self._instance = secrets.token_hex(8)
        self._token: str | None = None
        self._writer: asyncio.StreamWriter | None = None
        self._patience_s = _FIRST_CONNECTION_S
        self._stopping = asyncio.Event()
        self._requests: dict[int, asyncio.Task[None]] = {}

    async def run(self) -> None:
        """Serve until the harness ends the run or is disconnected for too long, and then undo all faults."""
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, self._stopping.set)
        self._start_alarm()
        server = await asyncio.start_unix_server(self._on_connection, SOCKET)
        lease = asyncio.create_task(self._renew_lease())
        await self._stopping.wait()
        lease.cancel()
        server.close()
        await self._service.close()

    async def _renew_lease(self) -> None:
        try:
            while True:
                await asyncio.sleep(LEASE_S / 4)
                await self._service.firewall.renew()
        except AckedError as error:
            # Without renewal, the firewall rules expire and partitions heal unnoticed.
            self._shut_down(str(error))

    async def _on_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await self._converse(reader, writer)
        except (OSError, FrameError) as error:
            log(f"a connection ended: {error}")
        finally:
            writer.close()
            if self._writer is writer:
                self._writer = None
                self._start_alarm()

    async def _converse(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Read the addresses that the SSH connection uses, then the harness's hello message, and then requests."""
        paths = [ManagementPath(*path) for path in json.loads(await reader.readline())]
        decoder = FrameDecoder()
        greeted = False
        while chunk := await reader.read(READ_BYTES):
            for frame in decoder.feed(chunk):
                if not greeted:
                    greeted = await self._greet(frame, paths, writer)
                    if not greeted:
                        return
                elif frame.get("over"):
                    self._stopping.set()
                elif self._writer is writer:
                    request = self._stream.take(frame)
                    if request is not None:
                        self._dispatch(request)
            if self._writer is writer:
                writer.write(self._stream.acknowledgement())

    async def _greet(self, hello: Frame, paths: list[ManagementPath], writer: asyncio.StreamWriter) -> bool:
        """Answer a hello message, and return whether the harness that sent it is accepted."""
        if hello.get("evict"):
            # The harness asks this agent to exit. On an unused host, report what the startup cleanup left.
            if self._token is None and self._leftovers is not None:
                writer.write(encode({"left": self._leftovers}))
            self._shut_down("a harness requested a shutdown")
            return False
        if self._token not in (None, hello["token"]):
            writer.write(
                encode({"refused": "this machine is in use by another run, or by another node of this run"})
            )
            return False
        for path in paths:
            await self._service.firewall.spare(path)
        self._token = hello["token"]
        self._patience_s = hello["patience_s"]
        previous = self._writer
        self._writer = writer
        if previous is not None:
            previous.close()
        self._alarm.cancel()
        writer.write(encode({"instance": self._instance, "received": self._stream.received}))
        writer.write(self._stream.resend(hello["received"]))
        return True

    def _dispatch(self, request: Frame) -> None:
        if "cancel" not in request:
            task = asyncio.create_task(self._handle(request))
            self._requests[request["id"]] = task
            task.add_done_callback(lambda _: self._requests.pop(request["id"]))
        elif request["cancel"] in self._requests:
            self._requests[request["cancel"]].cancel()

    async def _handle(self, request: Frame) -> None:
        try:
            result = await attrgetter(request["call"])(self._service)(*request["args"], **request["kwargs"])
            self._post({"id": request["id"], "result": result})
            return
        except AckedError as error:
            failure = error
        except OSError as error:
            failure = NodeError(f"{error.filename or self._directory}: {error.strerror or error}")
        except FrameError as error:
            failure = NodeError(f"the result of {request['call']} cannot be sent: {error}")
        except Exception as error:
            failure = HarnessError(f"{request['call']}: {type(error).__name__}: {error}")
        self._post({"id": request["id"], "error": type(failure).__name__, "text": str(failure)})

    def _post(self, message: Frame) -> None:
        data = self._stream.post(message)
        if self._writer is not None:
            self._writer.write(data)

    def _start_alarm(self) -> None:
        reason = f"no harness was connected for {self._patience_s:g} s"
        self._alarm = asyncio.get_running_loop().call_later(self._patience_s, self._shut_down, reason)

    def _shut_down(self, reason: str) -> None:
        log(f"{reason}: cleaning up and exiting")
        self._stopping.set()


def serve(code: str, directory: Path) -> None:
    """Run the agent in a child process, and clean up when it exits. Return at once if an agent is running."""
    os.chdir(directory)  # the path of a socket must be short
    lock = os.open(LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return
    leftovers = None
    if (directory / OUTAGE_MARKER).exists():
        (directory / OUTAGE_MARKER).unlink()
        clock.restore(directory)  # Acked cut the host's power, which ended all faults except a changed clock
    else:
        leftovers = clean(directory)
    watchdog = _start_second_watchdog(code, directory)
    agent = os.fork()
    if agent == 0:
        os.close(lock)
        kernel.die_with_parent()
        os.setpgid(0, 0)
        if os.geteuid() == 0:  # use a private mount namespace, so that mounts disappear when the agent exits
            kernel.unshare(kernel.CLONE_NEWNS)
            kernel.mount("none", "/", "none", flags=kernel.MS_REC | kernel.MS_PRIVATE)
        asyncio.run(AgentServer(directory, leftovers).run())
        os._exit(0)
    with suppress(ChildProcessError):
        os.waitpid(agent, 0)
    # Kill the agent's children, which could otherwise keep changing the host.
    with suppress(ProcessLookupError):
        os.killpg(agent, signal.SIGKILL)
    heal(directory)
    watchdog.kill()
    watchdog.wait()


def _start_second_watchdog(code: str, directory: Path) -> subprocess.Popen[bytes]:
    """Start a process that cleans up the host as soon as this process releases its lock.

    The watchdog has its own session and systemd scope, so that one signal cannot kill it along with this process.
    It waits by running flock(1), which uses so little memory that the OOM killer will not choose it.
    """
    systemd = os.geteuid() == 0 and Path("/run/systemd/system").is_dir()
    scope = ["systemd-run", "--scope", "--quiet", "--collect"] if systemd else []
    heal = interpreter.command(code, "heal", str(directory), imports=Imports.NOTHING)
    argv = [*scope, "flock", "--no-fork", LOCK, *heal]
    return subprocess.Popen(argv, stdin=subprocess.DEVNULL, start_new_session=True)
