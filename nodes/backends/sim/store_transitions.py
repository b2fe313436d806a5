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

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial

from nodes.backends.sim.process import SimulatedProcess
from nodes.reference import effects as fx
from nodes.reference.hook import Action, ServerHook
from nodes.reference.links import PeerLinks
from nodes.reference.messages import Message
from nodes.reference.server import Server
from nodes.reference.triggers import transition_of

OnError = Callable[[Exception], None]


class TransitionTracer(ServerHook):
    """Attaches itself to `server`, which may come from any copy of the store."""

    def __init__(self, process: SimulatedProcess, server: Server) -> None:
        self._process = process
        self._server = server
        self._queue: deque[tuple[Action, OnError]] = deque()
        self._suspended = False
        self._unfinished: list[str] = []
        """The received messages and role changes whose effects have not been performed yet."""
        server.attach(self)

    def receive(self, peer: str, message: Message, now: int, deliver: Callable[[int], None]) -> None:
        """Deliver a message from a peer. Its `after` trigger is reached in the next iteration."""

        def deliver_now() -> None:
            deliver(self._process.now_ns())
            self._unfinished.append(transition_of(message))

        self._reach("before", [transition_of(message)])
        self._perform(deliver_now, lambda _: self._server.links.disconnect(peer))

    def change_role(self, change: object, action: Action) -> None:
        self._reach("before", [transition_of(change)])
        self._unfinished.append(transition_of(change))
        action()

    def iterate(self, action: Action) -> None:
        """Let the server perform its pending effects, and then reach the `after` triggers of `_unfinished`."""
        running = not self._server.stopped
        action()
        finished = self._unfinished
        self._unfinished = []
        self._reach("after", finished)
        if running and self._server.stopped:
            self.carry_out([fx.Stop()], lambda: None)

    def send(self, sends: Sequence[fx.Send], links: PeerLinks) -> None:
        """Send the messages one at a time, so that each is a transition with its own triggers."""
        for send in sends:
            self.carry_out([send], partial(super().send, [send], links))

    def carry_out(self, effects: Sequence[fx.Effect], action: Action) -> None:
        """Perform `action`, which carries out `effects`, between their `before` and `after` triggers."""
        transitions = [transition_of(effect) for effect in effects]
        self._reach("before", transitions)
        self._perform(action, self._server.fail)
        self._reach("after", transitions)

    def _reach(self, side: str, transitions: Sequence[str]) -> None:
        """Announce the trigger on one `side` of each transition. During a suspension, this is queued like I/O."""
        if self._process.kernel.breakpoints:
            for transition in transitions:
                self._perform(partial(self._stop_if_due, f"{side}-{transition}"), self._server.fail)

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
