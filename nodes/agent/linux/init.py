"""PID 1 in the Linux namespaces of one node (a "machine"). It starts and signals processes, and reports exits.

It runs as `python -I -S init.py CONTROL_FD [HOSTNAME]` in new namespaces, so it imports only the standard library.
Running as PID 1 lets it kill or pause the whole machine with kill(-1), which affects every process except PID 1.

Requests arrive on the socket CONTROL_FD. Each request and each reply is one JSON object:

    {"id", "argv", "env", "supervised"}            start a process -> {"id", "pid"} or {"id", "error"},
        with three descriptors                     and later {"id", "exit"}
    {"id", "signal", "to"}                         kill(to, signal) -> {"id", "done"}, even if the process is gone

At startup, this program sends {"init": PID}, where PID is its id in the host's PID namespace. All other pids are
those of the machine's PID namespace. The machine shuts down when the socket closes.
"""

import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import suppress

SYSTEM = 0
"""The value of `to` that addresses all processes of the system under test, and spares Acked's commands."""

_MESSAGE_BYTES = 1 << 20


def is_system_process(pid: int, init: int) -> bool:
    """Return whether a process exists and belongs to the system under test, rather than to a command of Acked.

    Commands run in the session of PID 1 (`init`), and each supervised process has its own session. A daemon that a
    command starts belongs to the system once it has left that session or has outlived the command.
    """
    try:
        if os.getsid(pid) != os.getsid(init):
            return True
        if os.access(f"/proc/{os.getpgid(pid)}", os.F_OK):
            return False
        # The children of a cancelled command are not daemons, although a flush may delay their exit.
        with open(f"/proc/{pid}/status", "rb") as status:  # noqa: PTH123
            pending = int(status.read().partition(b"\nShdPnd:")[2].split()[0], 16)
    except (ProcessLookupError, FileNotFoundError):
        return False
    return not pending & 1 << (signal.SIGKILL - 1)


class Init:
    """Serves the control socket, and remembers which request started each child."""

    def __init__(self, control: socket.socket) -> None:
        self._control = control
        self._children: dict[int, int] = {}

    def serve(self) -> None:
        """Answer requests until the control socket closes."""
        woken, waker = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        events = select.poll()
        events.register(self._control, select.POLLIN)
        events.register(woken, select.POLLIN)
        while True:
            for fd, _ in events.poll():
                if fd == woken:
                    os.read(woken, 4096)
                    self._reap()
                elif not self._answer():
                    return

    def send(self, **message: object) -> None:
        """Send a message on the control socket."""
        self._control.send(json.dumps(message).encode())

    def _answer(self) -> bool:
        data, fds, _, _ = socket.recv_fds(self._control, _MESSAGE_BYTES, 3)
        for fd in fds:
            os.set_inheritable(fd, False)
        if not data:
            return False
        request = json.loads(data)
        try:
            if "argv" in request:
                self._spawn(request["id"], request["argv"], request["env"], request["supervised"], fds)
            else:
                _signal(request["to"], request["signal"])
                self.send(id=request["id"], done=True)
        finally:
            for fd in fds:
                os.close(fd)
        return True

    def _spawn(
        self, identity: int, argv: list[str], env: dict[str, str], supervised: bool, fds: list[int]
    ) -> None:
        try:
            # In conda-forge's builds of Python, os.posix_spawn cannot start a new session.
            child = subprocess.Popen(
                argv,
                executable=shutil.which(argv[0]),
                env=env,
                stdin=fds[0],
                stdout=fds[1],
                stderr=fds[2],
                start_new_session=supervised,
                process_group=None if supervised else 0,
            )
        except (OSError, ValueError) as error:
            self.send(id=identity, error=str(error))
            return
        child.returncode = 0  # this prevents Popen from collecting the exit status before `_reap` does
        self._children[child.pid] = identity
        self.send(id=identity, pid=child.pid)

    def _reap(self) -> None:
        with suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if (identity := self._children.pop(ended[0], None)) is not None:
                    self.send(id=identity, exit=os.waitstatus_to_exitcode(ended[1]))


def _signal(to: int, number: int) -> None:
    if to != SYSTEM:
        with suppress(ProcessLookupError):
            os.kill(to, number)
        return
    if number in (signal.SIGKILL, signal.SIGSTOP):
        _signal(-1, signal.SIGSTOP)  # this is atomic, so no process can react to what happens to another
    signals: dict[int, int] = {}
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):  # noqa: PTH208
        with suppress(ProcessLookupError):
            # Signal whole groups, to include children that are being forked. The group of PID 1 appears as 0.
            if (group := os.getpgid(pid)) and signals.get(group) != number:
                signals[group] = number if is_system_process(pid, 1) else signal.SIGCONT
    for group, chosen in signals.items():
        _signal(-group, chosen)


def main(control_fd: int, hostname: str = "") -> None:
    """Run as PID 1 until the control socket closes."""
    # The host's /proc is still mounted, so this reads the pid that this process has on the host.
    outside = int(os.readlink("/proc/self"))  # noqa: PTH115 - importing pathlib doubles the startup time
    if hostname:
        socket.sethostname(hostname)
    os.chdir("/")
    os.umask(0o022)  # files that root creates must be readable by a server that runs as another user
    # Children would inherit ignored and blocked signals. The default actions do not apply to PID 1 itself.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    control = socket.socket(fileno=control_fd)
    control.set_inheritable(False)
    init = Init(control)
    init.send(init=outside)
    init.serve()


if __name__ == "__main__":
    main(int(sys.argv[1]), *sys.argv[2:])
