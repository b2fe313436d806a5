"""The server processes of the file mirror: two *sides*, which store the files, and a *witness* for failover.

This module contains the sockets, the clock and the threads. The decisions are made in `side.py`. The application
runs only during a *term*, the period in which a side is primary. Its processes are killed when the term ends.
Each term has a number, its *generation*, which increases whenever a side becomes primary.
"""

import contextlib
import os
import secrets
import subprocess
import threading
import time
from collections.abc import Callable

from nodes.mirror import network
from nodes.mirror.flush_rules import PrimaryTerm
from nodes.mirror.network import BROKEN, Connection, Message, frame, spawn
from nodes.mirror.node import LineLog, MirrorNode, StateFile, record_of
from nodes.mirror.primary import MirrorPrimary
from nodes.mirror.secondary import Secondary
from nodes.mirror.settings import Settings
from nodes.mirror.side import Witness, WitnessRecord, WitnessReply, WitnessRequest

FORCE_S = 5.0
"""How long the `force` command waits for the witness to record the new primary."""


class WitnessServer:
    """Answers the sides' requests. Before each reply, it flushes its record of which side is the primary."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._file = StateFile(settings.data)
        self._lock = threading.Lock()
        self._log = LineLog()
        self._saved: WitnessRecord | None = None
        try:
            record = record_of(self._file.read())
        except (TypeError, ValueError):
            record = None  # The record is damaged, and will be recovered from the two sides.
        self._witness = Witness(
            record, nonce=secrets.token_hex(8), takeover_s=settings.rules.takeover_s, now_s=time.monotonic()
        )

    def run(self) -> None:
        """Serve forever."""
        _serve(self._settings, self._settings.witness, self._answer)

    def _answer(self, message: Message, connection: Connection) -> Message:
        if message["op"] == "status":
            record = self._witness.record
            note = f"the latest primary is {record.primary}" if record else "no primary is recorded"
            text = f"witness ({note})"
            return {"state": "witness", "text": text, "record": record, "current": record is not None}
        if message["op"] != "request" or connection.source not in self._settings.sides:
            return {"refused": "this is the witness, which accepts requests only from the two file servers"}
        records = {name: record_of(message[name]) for name in ("acted", "expected", "proposal")}
        leads = message["leads"]
        nonce = message["nonce"]
        force = message["force"]
        request = WitnessRequest(side=connection.source, leads=leads, nonce=nonce, force=force, **records)
        with self._lock:
            reply = self._witness.answer(request, time.monotonic())
            if reply.record != self._saved:
                self._file.write(reply.record)
                self._saved = reply.record
                self._log.write("record", reply.record)
        return reply._asdict()


class SideServer:
    """Runs one side, as primary or as secondary."""

    def __init__(self, settings: Settings, name: str) -> None:
        self._node = MirrorNode(settings, name)
        self._settings = settings
        self._side = self._node.side
        self._followed: Connection | None = None

    def run(self) -> None:
        """Serve forever. Raises OSError if this machine cannot mount the directory."""
        os.environ.setdefault("FUSE_LIBRARY_NAME", "fuse3")  # otherwise mfusepy prefers libfuse 2
        from nodes.mirror import mount  # it loads libfuse, which the witness does not need

        node = self._node
        point = self._settings.mount
        mount.unmount(point)
        point.mkdir(parents=True, exist_ok=True)
        spawn(_serve, self._settings, self._side.name, self._answer)
        spawn(node.keep_saving)
        spawn(self._keep_asking)
        while True:
            with node.lock:
                term = node.changed.wait_for(lambda: self._side.term(time.monotonic()))
            assert term is not None, "the wait has no timeout"
            with node.role, contextlib.closing(MirrorPrimary(node, term)) as primary:
                if self._prepare(term, primary):
                    spawn(primary.keep_streaming)
                    spawn(primary.keep_renewing)
                    with mount.mounted(primary, point):
                        keep_running(node, primary, lambda: mount.is_mounted(point))

    def _prepare(self, term: PrimaryTerm, primary: MirrorPrimary) -> bool:
        """Flush all files before the application starts. Return whether this side is still the primary."""
        node = self._node
        try:
            node.directory.reload()
            with node.lock:
                self._side.flushed_for(term, time.monotonic())
                node.await_saved(primary.is_active)
        except OSError as error:
            if primary.is_active():
                raise
            node.log.write("term", error)
        return primary.is_active()

    def _keep_asking(self) -> None:
        settings = self._settings
        rules = self._settings.rules
        while True:
            try:
                with self._node.connect(settings.witness, rules.lease_s) as connection:
                    while True:
                        self._ask(connection)
            except BROKEN as error:
                self._node.log.write("witness", error)
            self._node.log.write("state", self._status()["text"])
            time.sleep(rules.heartbeat_s)

    def _ask(self, witness: Connection) -> None:
        """Send one request to the witness, and pass the reply to the state machine."""
        node = self._node
        asked_s = time.monotonic()
        with node.lock:
            request = self._side.request(asked_s)
        answer = witness.ask({"op": "request", **request._asdict(), "rules": self._settings.rules})
        reply = WitnessReply(record_of(answer["record"]), answer["nonce"])
        with node.lock:
            self._side.handle_reply(request, reply, asked_s=asked_s, now_s=time.monotonic())
            node.changed.notify_all()
        node.log.write("witness", "reachable")
        node.log.write("state", self._status()["text"])
        # The witness ignores a proposal with an outdated nonce, so in that case ask again without a pause.
        if reply.nonce == request.nonce:
            time.sleep(self._settings.rules.heartbeat_s)

    def _answer(self, message: Message, connection: Connection) -> Message:
        match message["op"]:
            case "status":
                return self._status()
            case "force":
                return self._force(erase_peer=message.get("erase_peer", False))
            case "stream" if connection.source == self._settings.peer_of(self._side.name):
                return self._follow(record_of(message["record"]), message["mark"], connection)
            case "renew" if connection.source == self._settings.peer_of(self._side.name):
                with self._node.lock:
                    return {"renewed": self._side.renew_peer_lease(message["generation"], time.monotonic())}
        return {"refused": "only the peer may replicate to this server"}

    def _status(self) -> Message:
        """Return the answer to the `status` command.

        `record` is the last witness record that this side has adopted, and `copy` is the condition of its files.
        `current` is true if the copy is recent and complete enough for this side to take over. `alone_ago_s` is
        the time since a flush last returned while this side was alone, that is, not waiting for its peer.
        """
        node = self._node
        side = self._side
        with node.lock:
            now_s = time.monotonic()
            state, takeover_obstacle = side.state(now_s)
            term = side.term(now_s)
            note = takeover_obstacle
            if term:
                note = "" if term.in_sync else "its peer is unreachable or resynchronizing"
            return {
                "state": state,
                "text": f"{state} ({note})" if note else state,
                "record": side.desired.acted,
                "copy": side.desired.copy,
                "current": takeover_obstacle is None,
                "attempts": side.attempts,
                "position": node.position,
                "alone_ago_s": now_s - node.alone_s,
            }

    def _force(self, *, erase_peer: bool) -> Message:
        node = self._node
        side = self._side
        with node.lock:
            side.force(time.monotonic(), erase_peer=erase_peer)
            node.changed.wait_for(lambda: not side.forced, FORCE_S)
            side.forced = False
            if side.term(time.monotonic()) is None:
                if reason := side.refusal():
                    return {"refused": reason}
                raise TimeoutError  # The outcome is unknown: the witness may still make this side the primary.
        return self._status()

    def _follow(self, record: WitnessRecord | None, mark: int, connection: Connection) -> Message:
        """Act as the secondary of the primary that has sent `record`, until the connection breaks.

        This method returns only to refuse. The answer is `ahead` if the primary's `mark`, a counter that both
        sides advance in turn, shows that its copy is older than this one. A new stream replaces the previous one.
        """
        node = self._node
        side = self._side
        with node.lock:
            if side.is_ahead_of(mark) and not side.term(time.monotonic()):
                node.log.write("stream", "refused, because the peer's copy is older")
                return {"ahead": side.saved_mark}
            stream = None if record is None else side.accept(record, time.monotonic())
            if stream is None:
                return {"refused": "this server is the primary, or knows of a newer primary"}
            if self._followed is not None:
                self._followed.shut_down()
            self._followed = connection
            side.receive_mark(mark, time.monotonic())
            node.changed.notify_all()
        try:
            with node.role:
                connection.send(frame({}))
                Secondary(node, stream, connection).follow()
        except BROKEN as error:
            node.log.write("stream", error)
            raise
        finally:
            with node.lock:
                if side.stream is stream:
                    side.stream = None


def _serve(settings: Settings, name: str, answer: Callable[[Message, Connection], Message]) -> None:
    def checked(message: Message, connection: Connection) -> Message:
        if message["op"] in ("request", "stream") and message["rules"] != list(settings.rules):
            return {"refused": "mode, lease_ms and alone_after_ms must be equal on all machines"}
        return answer(message, connection)

    address = (name, settings.port)
    machines = (*settings.sides, settings.witness)
    network.serve(address, checked, settings.rules.takeover_s, secret=settings.secret, machines=machines)


RESTART_S = 0.5

CONFINED = (
    *("setpriv", "--pdeathsig=KILL", "unshare", "--pid", "--ipc", "--kill-child", "--mount-proc"),
    *("sh", "-c", '"$@"; exit', "sh"),
)
"""A command prefix that runs a program in a new PID namespace, whose processes are killed when the mirror exits.

When the mirror exits, a parent-death signal kills PID 1 of the namespace, and the kernel then kills the rest.
Linux clears that signal if a process changes its user ID, as the application may do. PID 1 is therefore a shell.
"""

_IF_MOUNTED = 'findmnt --source acked-mirror --mountpoint "$0" >/dev/null && cd "$0" && exec "$@"'
"""A script that starts the application only if the mirror is still mounted inside the new namespace."""


def keep_running(node: MirrorNode, primary: MirrorPrimary, is_mounted: Callable[[], bool]) -> None:
    """Run the application in the mounted directory, and restart it whenever it exits. Kill it when the term ends.

    The mirror's own process must never access the mount, because it would deadlock on its own FUSE request.
    """
    settings = node.settings
    pause_s = node.settings.rules.heartbeat_s / 2
    argv = (*CONFINED, "sh", "-c", _IF_MOUNTED, str(settings.mount), *settings.application)
    while primary.is_active() and is_mounted():
        restart_at_s = time.monotonic() + RESTART_S
        with subprocess.Popen(argv, stdin=subprocess.DEVNULL) as process:
            node.log.write("application", "started")
            try:
                while primary.is_active() and process.poll() is None:
                    time.sleep(pause_s)
            finally:
                process.kill()
        node.log.write("application", f"ended with status {process.returncode}")
        while primary.is_active() and time.monotonic() < restart_at_s:
            time.sleep(pause_s)
