"""Lets a test temporarily handle the signals of the pytest process."""

import contextlib
import signal
from collections.abc import Iterator

from harness.run import signals
from harness.run.signals import Receiver


@contextlib.contextmanager
def received_by(receiver: Receiver) -> Iterator[None]:
    """Send the process's signals to `receiver` inside the block, and restore their handlers afterwards."""
    former = {number: signal.getsignal(number) for number in signals.SIGNALS}
    signals.take()
    signals.set_receiver(receiver)
    try:
        yield
    finally:
        for number, handler in former.items():
            signal.signal(number, handler)
