"""Makes a simulated node of the reference store stop at the triggers that `nodes.reference.triggers` lists.

A Python function cannot be suspended halfway, so the server's callback always runs to its end. Instead, the I/O
that follows a trigger is queued, and is performed in its original order before the process does anything else.
The node's state machine does no I/O itself, so this looks exactly like a process that stopped at the trigger.

A *transition* is the receipt of a message, a change of role, or an *effect*, which is an I/O request of the state
machine. A *trigger* is the moment before or after a transition, such as `before-send-vote-reply`.

For example, a callback sends messages to n2 and n3, and a breakpoint is due after the first send. The message to
n2 is sent at once. `_stop_if_due` then suspends the process, so `_perform` queues the message to n3. If the
harness kills the node during the suspension, that message is never sent. Otherwise `_resume` sends it.
"""

import json
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from nodes.backends.sim.process import SimulatedProcess
from nodes.reference import effects as fx
from nodes.reference.messages import Message
from nodes.reference.triggers import transition_of

Action = Callable[[], None]
OnError = Callable[[Exception], None]


class TransitionTracer:
    """Wraps the methods through which `server`, a `Server` from any copy of the store, performs transitions."""

    def __init__(self, process: SimulatedProcess, server: Any) -> None:
        self._process = process
        self._server = server
        self._queue: deque[tuple[Action, OnError]] = deque()
        self._suspended = False
        self._unsent: list[fx.Send] = []
        self._unfinished: list[str] = []
        """The received messages and role changes whose effects have not been performed yet."""
        self._send = server.links.send
        server.links.send = lambda *arguments: self._unsent.append(fx.Send(*arguments))
        server.links.flush = partial(self._flush, server.links.flush)
        server.peer_message = partial(self._receive, server.peer_message)
        server._node.change_role = partial(self._change_role, server._node.change_role)
        server._disk.carry_out = partial(self._use_disk, server._disk.carry_out)
        server._report = partial(self._report, server._report)
        server._answer = partial(self._answer, server._answer)
        server._drain = partial(self._drain, server._drain)

    def _receive(self, handle: Callable[..., None], peer: str, message: Message, blob: bytes, _: int) -> None:
        """Deliver a message from a peer. Its `after` trigger is reached in the next `_drain`."""

        def deliver() -> None:
            handle(peer, message, blob, self._process.now_ns())
            self._unfinished.append(transition_of(message))

        self._reach("before", [transition_of(message)])
        self._perform(deliver, lambda _: self._server.links._links[peer].close())

    def _change_role(self, handle: Callable[..., None], change: object, now: int) -> None:
        if change is not None:
            self._reach("before", [transition_of(change)])
            self._unfinished.append(transition_of(change))
        handle(change, now)

    def _drain(self, drain: Action) -> None:
        """Let the server perform its pending effects, and then reach the `after` triggers of `_unfinished`."""
        running = not self._server._stopped
        drain()
        finished = self._unfinished
        self._unfinished = []
        self._reach("after", finished)
        if running and self._server._stopped:
            self._transition([fx.Stop()], lambda: None)

    def _use_disk(self, carry_out: Callable[..., None], effect: fx.Effect) -> None:
        self._transition([effect], partial(carry_out, effect))

    def _report(self, report: Callable[..., None], lines: list[bytes]) -> None:
        self._transition([fx.Report(json.loads(line)) for line in lines], partial(report, lines.copy()))
        lines.clear()

    def _flush(self, flush: Action) -> None:
        """Send the messages in `_unsent` one at a time, so that each is a transition with its own triggers."""

        def send(effect: fx.Send) -> None:
            self._send(effect.to, effect.message, effect.blob)
            flush()

        unsent = self._unsent
        self._unsent = []
        for effect in unsent:
            self._transition([effect], partial(send, effect))

    def _answer(self, answer: Callable[..., None], replies: list[fx.SendReply]) -> None:
        self._transition(replies, partial(answer, replies))

    def _transition(self, effects: Sequence[fx.Effect], action: Action) -> None:
        """Perform `action`, which carries out `effects`, between their `before` and `after` triggers."""
        transitions = [transition_of(effect) for effect in effects]
        self._reach("before", transitions)
        self._perform(action, self._server._fail)
        self._reach("after", transitions)

    def _reach(self, side: str, transitions: Sequence[str]) -> None:
        """Announce the trigger on one `side` of each transition. During a suspension, this is queued like I/O."""
        if self._process.kernel.breakpoints:
            for transition in transitions:
                self._perform(partial(self._stop_if_due, f"{side}-{transition}"), self._server._fail)

    def _stop_if_due(self, trigger: str) -> None:
        if self._process.kernel.reached(trigger):
            self._suspended = True
            self._process.suspend(self._resume)

    def _perform(self, action: Action, on_error: OnError) -> None:
        """Perform or queue an action. For a queued action, `on_error` replaces the server's exception handler."""
        if self._suspended:
            self._queue.append((action, on_error))
        else:
            action()

    def _resume(self) -> None:
        self._suspended = False
        while self._queue and not self._suspended:
            action, on_error = self._queue.popleft()
            try:
                action()
            except Exception as error:
                self._queue.clear()
                on_error(error)
