"""Lists the steps of a node at which a simulator can inject a fault.

A *step* is the receipt of a message, the execution of an effect, or a change of role. A *trigger* is the moment
right before or after a step, such as `before-send-vote-reply` or `after-become-primary`. Steps are derived from
the store's own types, so a new message or effect gets its triggers automatically. Objects are recognized by the
name of their class, because a modified copy of the store has classes of its own.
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

_MESSAGE_STEPS = [_hyphenate(verb, name) for verb in ("receive", "send") for name in _MESSAGES]
_EFFECT_STEPS = [_hyphenate(kind.__name__) for kind in _EFFECTS if kind not in (fx.Send, fx.Report)]
_REPORT_STEPS = [_hyphenate("report", name) for name in get_args(fx.EventName)]
_ROLE_STEPS = [_hyphenate(kind.__name__) for kind in get_args(RoleChange)]
STEPS = (*_MESSAGE_STEPS, *_EFFECT_STEPS, *_REPORT_STEPS, *_ROLE_STEPS)

TRIGGERS = tuple(f"{side}-{step}" for step in STEPS for side in ("before", "after"))


def step_of(subject: Any) -> str:
    """Return the item of `STEPS` for a received `Message`, an `Effect` or a `RoleChange`."""
    name = type(subject).__name__
    if name == "Send":
        return _hyphenate("send", type(subject.message).__name__)
    if name == "Report":
        return _hyphenate("report", subject.event["event"])
    return _hyphenate("receive", name) if name in _MESSAGES else _hyphenate(name)
