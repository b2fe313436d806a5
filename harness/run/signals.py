"""Handles termination signals for the whole lifetime of the process.

The handler is installed once and never replaced, so no signal can be missed. For each signal, it calls a function,
the *receiver*. The initial receiver raises KeyboardInterrupt. Use `set_receiver` to choose another.
"""

import signal
from collections.abc import Callable
from types import FrameType

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""The signals for Ctrl-C, a termination request, and a closed terminal."""

Receiver = Callable[[], None]
"""Called for each signal, in the main thread, between any two bytecode instructions."""


class _Current:
    receiver: Receiver


def take() -> None:
    """Install the handler. A signal that was ignored at the start, as under `nohup`, stays ignored."""
    set_receiver(_interrupt)
    for number in SIGNALS:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, _handle)


def set_receiver(receiver: Receiver) -> None:
    """Pass all further signals to `receiver`."""
    _Current.receiver = receiver


def block() -> None:
    """Block the signals. Call this just before exiting, because Python removes its handlers during shutdown."""
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)


def _interrupt() -> None:
    # Raise only once, so that a second signal cannot interrupt the message about the first.
    set_receiver(lambda: None)
    raise KeyboardInterrupt


def _handle(number: int, frame: FrameType | None) -> None:
    _Current.receiver()
