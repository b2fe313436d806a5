"""One SSH connection to an agent: sends the agent's code, starts it, and carries frames in two threads."""

import functools
import json
import os
import queue
import select
import shlex
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import paramiko

from harness import interpreter
from harness.api.hosts import Host
from harness.errors import NodeError
from harness.interpreter import Imports
from nodes import packing
from nodes.agent import bootstrap
from nodes.agent.protocol import Frame, FrameDecoder, FrameError
from nodes.linux.programs import last_line
from nodes.ssh.login import SUDO_PASSWORD, Login

MAX_LOGINS = 16
"""How many logins may run at once. Each one costs CPU time on this host."""

_SENT = (
    *("harness/__init__.py", "harness/draws.py", "harness/errors.py", "harness/tasks.py"),
    "harness/interpreter.py",
    *("nodes/__init__.py", "nodes/linux", "nodes/agent", "nodes/injectors"),
)
_SUDO_PROMPT = b"acked asks for the password of sudo:"
_START_S = 60.0
"""How long the login shell, sudo and Python may take on a slow host."""
_READ_BYTES = 1 << 18
_KEPT_BYTES = 1 << 16
_BROKEN = (OSError, EOFError, paramiko.SSHException)


class SshTransport:
    """Logs in and attaches to the host's agent. The constructor blocks, and raises NodeError."""

    def __init__(self, login: Login) -> None:
        self._queue: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._connection = login.connect()
        with ExitStack() as undo:
            undo.callback(self._connection.close)
            try:
                self._channel = self._connection.transport.open_session(timeout=_START_S)
                self._unread = _Handshake(login.host, self._channel).run()
            except NodeError as error:
                raise NodeError(f"{login.label}: {error}") from error
            except _BROKEN as error:
                why = str(error) or type(error).__name__
                raise NodeError(f"{login.label}: the connection broke: {why}") from error
            undo.pop_all()

    def start(self, on_frame: Callable[[int, Frame], None], on_end: Callable[[str], None]) -> None:
        """Start the threads. They call `on_frame` with each frame and its time of arrival, and then `on_end`."""
        threading.Thread(target=self._read, args=(on_frame, on_end), daemon=True, name="ssh read").start()
        threading.Thread(target=self._write, daemon=True, name="ssh write").start()

    def send(self, data: bytes) -> None:
        """Queue data without blocking. If the connection breaks, the data is lost."""
        if data:
            self._queue.put(data)

    def finish(self) -> None:
        """Send end-of-file after the queued data, which makes the other side exit."""
        self._queue.put(None)

    def close(self) -> None:
        """Close the connection. Idempotent; may block briefly."""
        self.finish()
        with suppress(*_BROKEN):
            self._connection.close()

    def _read(self, on_frame: Callable[[int, Frame], None], on_end: Callable[[str], None]) -> None:
        decoder, why = FrameDecoder(), "the agent closed the connection"
        try:
            while chunk := self._unread or self._channel.recv(_READ_BYTES):
                self._unread, at_ns = b"", time.monotonic_ns()
                for frame in decoder.feed(chunk):
                    on_frame(at_ns, frame)
        except (*_BROKEN, FrameError) as error:
            why = str(error) or type(error).__name__
        self.finish()
        on_end(why)

    def _write(self) -> None:
        with suppress(*_BROKEN):  # the reading thread reports the failure
            while (data := self._queue.get()) is not None:
                self._channel.sendall(data)
            self._channel.shutdown_write()


@functools.cache
def agent_code() -> packing.Package:
    """Return the agent's code. Python runs the unpacked folder by its `__main__.py`."""
    root = Path(__file__).parents[2]
    return packing.pack(root, _SENT, {"__main__.py": (root / "nodes/agent/__main__.py").read_bytes()})


def agent_command(host: Host, *, password: bool) -> str:
    """Return the shell command that runs `nodes.agent.bootstrap`.

    With `password`, sudo reads a password from standard input; the command never contains a secret. The login
    shell expands SSH_CONNECTION, because sudo removes it from the environment.
    """
    source = Path(bootstrap.__file__).read_text()
    argv = interpreter.command(
        "-c", source, host.directory, agent_code().name, imports=Imports.NOTHING, python=host.python
    )
    if host.sudo:
        argv = ["sudo", *(["-S", "-p", _SUDO_PROMPT.decode()] if password else ["-n"]), "--", *argv]
    return f'exec {shlex.join(argv)} "$SSH_CONNECTION"'


class _Handshake:
    """The exchange with sudo and with the bootstrap script, before the first frame."""

    def __init__(self, host: Host, channel: paramiko.Channel) -> None:
        self._host = host
        self._channel = channel
        self._password = os.environ.get(SUDO_PASSWORD) if host.sudo else None
        self._password_sent = False
        self._out = self._err = b""
        self._deadline = time.monotonic() + _START_S

    def run(self) -> bytes:
        """Start the agent, and return the bytes that were read beyond the handshake; raises NodeError."""
        self._channel.exec_command(agent_command(self._host, password=bool(self._password)))
        code = b"" if self._message()["cached"] else agent_code().data
        self._channel.sendall(b"%d\n" % len(code) + code)
        self._message()
        return self._out

    def _message(self) -> Any:
        line = b""
        while not line.startswith(bootstrap.MARK.encode()):  # other lines come from the login shell
            while b"\n" not in self._out:
                self._answer_sudo()
                self._read()
            line, _, self._out = self._out.partition(b"\n")
        try:
            message = json.loads(line[len(bootstrap.MARK) :])
        except ValueError as error:
            raise NodeError(f"the agent sent a malformed line: {line[:200]!r}") from error
        if "error" in message:
            raise NodeError(message["error"])
        return message

    def _answer_sudo(self) -> None:
        if _SUDO_PROMPT in self._err:
            if self._password is None or self._password_sent:
                raise NodeError(f"sudo refuses the password of {SUDO_PASSWORD}")
            self._channel.sendall(self._password.encode() + b"\n")
            self._password_sent, self._err = True, b""

    def _read(self) -> None:
        if (remaining_s := self._deadline - time.monotonic()) <= 0:
            detail = f"; its last output: {line}" if (line := last_line(self._err)) else ""
            raise NodeError(f"the agent did not start within {_START_S:g} s{detail}")
        if not select.select([self._channel], [], [], remaining_s)[0]:
            return
        if self._channel.recv_stderr_ready():
            self._err = (self._err + self._channel.recv_stderr(_READ_BYTES))[-_KEPT_BYTES:]
        elif self._channel.recv_ready():
            self._out = (self._out + self._channel.recv(_READ_BYTES))[-_KEPT_BYTES:]
        else:
            raise NodeError(self._explain_exit(self._channel.recv_exit_status()))

    def _explain_exit(self, status: int) -> str:
        line = last_line(self._err)
        reason = line or f"exit status {status}"
        if self._host.sudo and (not line or "sudo" in line):
            remedy = "" if self._password_sent else f"; allow it without a password, or set {SUDO_PASSWORD}"
            return f"sudo is refused: {reason}{remedy}"
        return f"the agent can't be started: {reason}"
