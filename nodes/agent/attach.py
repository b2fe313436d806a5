"""Connects an SSH channel to the agent, Acked's server on a remote host. Starts the agent if it is not running.

sshd starts this process for each connection. The process first sends the client's IP address to the agent. Then it
copies data between its standard input and output and the agent's Unix socket.
"""

import fcntl
import json
import os
import select
import socket
import subprocess
import time
from pathlib import Path

from harness import interpreter
from harness.interpreter import Imports
from nodes.agent.bootstrap import write_packets

SOCKET = "agent.sock"
LOCK = "agent.lock"
LOG = "agent.log"

_START_S = 60.0
_END_S = 30.0
READ_BYTES = 1 << 18


def attach(directory: Path, code: str, ssh_connection: str) -> None:
    """Relay data between sshd and the agent until either disconnects. `code` is the agent's code directory."""
    os.chdir(directory)
    with _connect(directory, code) as agent:
        lock = os.open(LOCK, os.O_RDWR | os.O_CLOEXEC)
        agent.sendall(json.dumps(management_paths(ssh_connection)).encode() + b"\n")
        if _relay(agent):
            _await_end(lock)


def management_paths(ssh_connection: str) -> list[tuple[str, int]]:
    """Parse SSH_CONNECTION into `[(harness address, sshd port)]`. Return [] if it is invalid."""
    fields = ssh_connection.split()
    # Strip the `%interface` suffix of a link-local address, because nft and tc do not accept it.
    return [(fields[0].partition("%")[0], int(fields[3]))] if len(fields) == 4 else []


def _connect(directory: Path, code: str) -> socket.socket:
    deadline = time.monotonic() + _START_S
    agent_process: subprocess.Popen[bytes] | None = None
    while True:
        agent = socket.socket(socket.AF_UNIX)
        try:
            agent.connect(SOCKET)
        except (FileNotFoundError, ConnectionRefusedError):
            agent.close()
        else:
            return agent
        if not Path(code).exists():
            raise SystemExit("the previous agent has just exited and removed its code: try again")
        # Retry, because a new agent exits at once while the previous agent holds the lock file.
        if agent_process is None or agent_process.poll() is not None:
            agent_process = _start(directory, code)
        if time.monotonic() > deadline:
            raise SystemExit(f"the agent did not start: see {directory / LOG}")
        time.sleep(0.01)


def _start(directory: Path, code: str) -> subprocess.Popen[bytes]:
    """Start the agent in a new session, so that it outlives the connection."""
    with Path(LOG).open("ab") as log:
        return subprocess.Popen(
            interpreter.command(code, "serve", str(directory), imports=Imports.NOTHING),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )


def _relay(agent: socket.socket) -> bool:
    """Copy data in both directions; return whether the agent closed first."""
    while True:
        readable, _, _ = select.select([0, agent.fileno()], [], [])
        if 0 in readable:
            data = os.read(0, READ_BYTES)
            if not data:
                return False
            agent.sendall(data)
        if agent.fileno() in readable:
            data = agent.recv(READ_BYTES)
            if not data:
                return True
            write_packets(data)


def _await_end(lock: int) -> None:
    """Wait until the agent has cleaned up and released `lock`, or until the harness disconnects."""
    deadline = time.monotonic() + _END_S
    while time.monotonic() < deadline:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if select.select([0], [], [], 0.01)[0] and not os.read(0, READ_BYTES):
                return
        else:
            return
