"""Lists the transitions of a node at which a simulator can inject a fault.

A *transition* is the receipt of a message, the execution of an effect, or a change of role. A *trigger* is the
moment right before or after a transition, such as `before-send-vote-reply` or `after-become-primary`. Transitions
are derived from the store's own types, so a new message or effect gets its triggers automatically. Objects are
recognized by the name of their class, because a modified copy of the store has classes of its own.
"""

import re
from functools import cache
from typing import Any, get_args

from nodes.reference import effects as fx
from nodes.reference.core import RoleChange
from nodes.reference.messages import Hello, Message


@cache
def _hyphenate(*names: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|_", "-", "-".join(names)).lower()


# A Hello belongs to the connection: the node neither sends nor receives it as a message.
_MESSAGES = [kind.__name__ for kind in get_args(Message) if kind is not Hello]
_EFFECTS = [kind for kind in vars(fx).values() if isinstance(kind, type) and fx.Effect in kind.__bases__]

_MESSAGE_TRANSITIONS = [_hyphenate(verb, name) for verb in ("receive", "send") for name in _MESSAGES]
_EFFECT_TRANSITIONS = [_hyphenate(kind.__name__) for kind in _EFFECTS if kind not in (fx.Send, fx.Report)]
_REPORT_TRANSITIONS = [_hyphenate("report", name) for name in get_args(fx.EventName)]
_ROLE_TRANSITIONS = [_hyphenate(kind.__name__) for kind in get_args(RoleChange)]
TRANSITIONS = (*_MESSAGE_TRANSITIONS, *_EFFECT_TRANSITIONS, *_REPORT_TRANSITIONS, *_ROLE_TRANSITIONS)

TRIGGERS = tuple(f"{side}-{transition}" for transition in TRANSITIONS for side in ("before", "after"))


def transition_of(subject: Any) -> str:
    """Return the item of `TRANSITIONS` for a received `Message`, an `Effect` or a `RoleChange`."""
    name = type(subject).__name__
    if name == "Send":
        return _hyphenate("send", type(subject.message).__name__)
    if name == "Report":
        return _hyphenate("report", subject.event["event"])
    return _hyphenate("receive", name) if name in _MESSAGES else _hyphenate(name)
