"""The properties that a backend declares."""

import re
from typing import Any

import pytest

from harness import plugins
from harness.api.backend import Backend
from harness.errors import UsageError


def method(*_: Any) -> None:
    """Stand in for an overridden method."""


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"simulated": True}, "sets `simulated`, so it must override `run_event_loop`"),
        ({"run_event_loop": method}, "overrides `run_event_loop`, so it must set `simulated = True`"),
        ({"needs_hosts": True}, "sets `needs_hosts`, so it must override `on_hosts`"),
        ({"on_hosts": method}, "overrides `on_hosts`, so it must set `needs_hosts = True`"),
        ({"on_hosts": method, "needs_hosts": True}, "sets `needs_hosts`, so it must set `remote = True`"),
        ({"provision": method}, "overrides `provision`, so it must set `remote = True`"),
        ({"no_shell": "it has none"}, "sets `no_shell` and does not isolate its runs"),
        ({"remote": True}, "sets `remote`, so it must set `exclusive = True`"),
        ({"exclusive": property(method)}, "must set `exclusive` to True or False in its class"),
    ],
)
def test_an_inconsistent_declaration_is_refused(members: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError, match=re.escape(f"the backend Mine {message}")):
        type("Mine", (Backend,), members)


@pytest.mark.parametrize(
    ("name", "properties"),
    [
        ("local", set()),
        ("compose", set()),
        ("sim", {"simulated"}),
        ("external", {"exclusive"}),
        ("vagrant", {"exclusive", "remote"}),
        ("ssh", {"exclusive", "remote", "needs_hosts"}),
    ],
)
def test_the_properties_of_the_built_in_backends(name: str, properties: set[str]) -> None:
    backend = plugins.load(Backend, name)
    flags = ("simulated", "exclusive", "remote", "needs_hosts")
    assert {flag for flag in flags if getattr(backend, flag)} == properties
