"""The process of a side or of the witness. It has the sockets, the clock and the threads, and decides nothing.

Runs the application while this side is the primary, and kills it without a remainder.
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
"""How long a forced side tries to reach the witness."""


class WitnessServer:
    """Answers the sides' requests, each only when the record is on the disk."""

    def __init__(self, settings: Settings) -> None:
        self._settings, self._file = settings, StateFile(settings.data)
        self._lock, self._log = threading.Lock(), LineLog()
        self._saved: WitnessRecord | None = None
        try:
            record = record_of(self._file.read())
        except (TypeError, ValueError):
            record = None  # the sides restore it
        self._witness = Witness(
            record, nonce=secrets.token_hex(8), takeover_s=settings.rules.takeover_s, now_s=time.monotonic()
        )

    def run(self) -> None:
        """Serve for ever."""
        _serve(self._settings, self._settings.witness, self._answer)

    def _answer(self, message: Message, connection: Connection) -> Message:
        if message["op"] == "status":
            record = self._witness.record
            text = f"witness ({record.primary} led last)" if record else "witness (it has no record)"
            return {"state": "witness", "text": text, "record": record, "current": record is not None}
        if message["op"] != "request" or connection.source not in self._settings.sides:
            return {"refused": "this is the witness, which listens only to the two sides"}
        records = {name: record_of(message[name]) for name in ("acted", "expected", "proposal")}
        leads, nonce, force = message["leads"], message["nonce"], message["force"]
        request = WitnessRequest(side=connection.source, leads=leads, nonce=nonce, force=force, **records)
        with self._lock:
            reply = self._witness.answer(request, time.monotonic())
            if reply.record != self._saved:
                self._file.write(reply.record)
                self._saved = reply.record
                self._log.say("record", reply.record)
        return reply._asdict()


class SideServer:
    """Leads whenever the side has a term, and follows a stream whenever the side accepts one."""

    def __init__(self, settings: Settings, name: str) -> None:
        self._node = node = MirrorNode(settings, name)
        self._settings, self._side = settings, node.side
        self._followed: Connection | None = None

    def run(self) -> None:
        """Serve for ever. Raises OSError if this machine can't mount the directory."""
        os.environ.setdefault("FUSE_LIBRARY_NAME", "fuse3")  # or mfusepy prefers libfuse 2
        from nodes.mirror import mount  # it loads libfuse, which the witness does not need

        node, point = self._node, self._settings.mount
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
        """Flush what the application will read. Return whether this side is still the primary."""
        node = self._node
        try:
            node.directory.reload()
            with node.lock:
                self._side.flushed_for(term, time.monotonic())
                node.await_saved(primary.lasts)
        except OSError as error:
            if primary.lasts():
                raise
            node.log.say("term", error)
        return primary.lasts()

    def _keep_asking(self) -> None:
        settings, rules = self._settings, self._settings.rules
        while True:
            try:
                with self._node.connect(settings.witness, rules.lease_s) as line:
                    while True:
                        self._ask(line)
            except BROKEN as error:
                self._node.log.say("witness", error)
            self._node.log.say("state", self._status()["text"])
            time.sleep(rules.heartbeat_s)

    def _ask(self, witness: Connection) -> None:
        node, asked_s = self._node, time.monotonic()
        with node.lock:
            request = self._side.request(asked_s)
        answer = witness.ask({"op": "request", **request._asdict(), "rules": self._settings.rules})
        reply = WitnessReply(record_of(answer["record"]), answer["nonce"])
        with node.lock:
            self._side.hear(request, reply, asked_s=asked_s, now_s=time.monotonic())
            node.changed.notify_all()
        node.log.say("witness", "answers")
        node.log.say("state", self._status()["text"])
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
                    return {"renewed": self._side.promise(message["generation"], time.monotonic())}
        return {"refused": "only the peer may send a stream"}

    def _status(self) -> Message:
        node, side = self._node, self._side
        with node.lock:
            now_s = time.monotonic()
            (state, flaw), term = side.state(now_s), side.term(now_s)
            copied = term is not None and term.in_sync
            note = ("" if copied else "its peer is away or resynchronising") if term else flaw
            return {
                "state": state,
                "text": f"{state} ({note})" if note else state,
                "record": side.wanted.acted,
                "copy": side.wanted.copy,
                "current": flaw is None,
                "attempts": side.attempts,
                "position": node.position,
                "alone_ago_s": now_s - node.alone_s,
            }

    def _force(self, *, erase_peer: bool) -> Message:
        node, side = self._node, self._side
        with node.lock:
            side.force(time.monotonic(), erase_peer=erase_peer)
            node.changed.wait_for(lambda: not side.forced, FORCE_S)
            side.forced = False
            if side.term(time.monotonic()) is None:
                if reason := side.refusal():
                    return {"refused": reason}
                raise TimeoutError  # the witness may still record it, so this is no refusal
        return self._status()

    def _follow(self, record: WitnessRecord | None, mark: int, connection: Connection) -> Message:
        node, side = self._node, self._side
        with node.lock:
            if side.is_ahead_of(mark) and not side.term(time.monotonic()):
                node.log.say("stream", "refused, because the peer's copy is older")
                return {"ahead": side.saved_mark}
            if record is None or (stream := side.accept(record, time.monotonic())) is None:
                return {"refused": "this side leads, or knows a later generation"}
            if self._followed is not None:
                self._followed.shut_down()
            self._followed = connection
            side.hear_mark(mark, time.monotonic())
            node.changed.notify_all()
        try:
            with node.role:
                connection.send(frame({}))
                Secondary(node, stream, connection).follow()
        except BROKEN as error:
            node.log.say("stream", error)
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

    address, machines = (name, settings.port), (*settings.sides, settings.witness)
    network.serve(address, checked, settings.rules.takeover_s, secret=settings.secret, machines=machines)


RESTART_S = 0.5

CONFINED = (
    *("setpriv", "--pdeathsig=KILL", "unshare", "--pid", "--ipc", "--kill-child", "--mount-proc"),
    *("sh", "-c", '"$@"; exit', "sh"),
)
"""A shell is process 1 of a new namespace. It ends with the mirror, and the kernel then kills all the others.

The application can't be process 1, because it loses its parent-death signal when it changes its user.
"""

_IF_MOUNTED = 'findmnt --source acked-mirror --mountpoint "$0" >/dev/null && cd "$0" && exec "$@"'
"""An `umount` may come just before the start. Inside the new namespace, the mount can no longer vanish."""


def keep_running(node: MirrorNode, primary: MirrorPrimary, is_mounted: Callable[[], bool]) -> None:
    """Start the application in the mount, and again whenever it exits. Kill it when the term is over.

    It never starts in the bare directory that an `umount` leaves. The mirror's own process must never enter the
    mount, because it would wait for itself.
    """
    settings, pause_s = node.settings, node.settings.rules.heartbeat_s / 2
    argv = (*CONFINED, "sh", "-c", _IF_MOUNTED, str(settings.mount), *settings.application)
    while primary.lasts() and is_mounted():
        again_s = time.monotonic() + RESTART_S
        with subprocess.Popen(argv, stdin=subprocess.DEVNULL) as process:
            node.log.say("application", "started")
            try:
                while primary.lasts() and process.poll() is None:
                    time.sleep(pause_s)
            finally:
                process.kill()
        node.log.say("application", f"ended with status {process.returncode}")
        while primary.lasts() and time.monotonic() < again_s:
            time.sleep(pause_s)
