"""Defines `ServerHook`, through which a simulator observes and delays what a server does."""

from collections.abc import Callable, Sequence

from nodes.reference import effects as fx
from nodes.reference.core import RoleChange
from nodes.reference.links import PeerLinks
from nodes.reference.messages import Message

Action = Callable[[], None]


class ServerHook:
    """Performs each action of a server at once. A simulator passes its own hook to `Server.attach`."""

    def iterate(self, action: Action) -> None:
        """Run one iteration, which handles the node's timers and all its pending effects."""
        action()

    def receive(self, peer: str, message: Message, now: int, deliver: Callable[[int], None]) -> None:
        """Pass a message to the node. `deliver` takes the time of the delivery."""
        deliver(now)

    def change_role(self, change: RoleChange, action: Action) -> None:
        """Change the node's role. This must not be delayed."""
        action()

    def carry_out_all(self, effects: list[fx.Effect], action: Action) -> None:
        """Carry out the effects of one iteration. `action` calls `carry_out` and `send`."""
        action()

    def carry_out(self, effects: Sequence[fx.Effect], action: Action) -> None:
        """Carry out one effect on the disk, a group of reports, or a group of replies."""
        action()

    def send(self, sends: Sequence[fx.Send], links: PeerLinks) -> None:
        """Send the messages of one iteration."""
        for send in sends:
            links.send(send.to, send.message, send.blob)
        links.flush()
