"""A scripted workload makes the listed calls at the listed times, and no others."""

import pytest

from harness.api.generator import Context, Wait
from harness.api.workload import RESERVED, reserve
from harness.errors import SettingError, UsageError
from harness.history.operation import Invocation
from harness.scenario import scenario_file
from harness.scenario.workloads.script import script
from harness.scenario.workloads.standard import append, mixed

S = 1_000_000_000
CALLS = [
    {"at": 0.5, "by": 1, "f": "append", "args": ["k", 7]},
    {"at": 0.1, "by": 0, "f": "get", "args": ["k"]},
    {"at": 0.9, "by": 1, "f": "peek", "args": [["k", "l"]], "node": "n2"},
]


def client_generator(options, *, seed=3):
    """Return what the clients get, after the harness has taken its writes."""
    workload = script(options)
    _, generator = reserve(workload, workload.generator(("n1", "n2"), seed=seed), RESERVED)
    return generator


def poll(generator, worker, at_s):
    context = Context(now_ns=round(at_s * S), worker=worker, process=worker, busy=0)
    return generator.next(context)


def test_each_client_does_its_own_calls_at_their_times():
    generator = client_generator({"calls": CALLS, "until": 2})
    step, generator = poll(generator, 1, 10.0)
    assert step == Wait(round(10.5 * S)), "times count from the first question"
    step, generator = poll(generator, 0, 10.2)
    assert step == Invocation(f="get", args=("k",))
    step, generator = poll(generator, 1, 10.5)
    assert step == Invocation(f="append", args=("k", 7))
    step, generator = poll(generator, 1, 11.5)
    assert step == Invocation(f="peek", args=(("k", "l"),), node="n2"), (
        "a client that is late goes on at once"
    )
    step, generator = poll(generator, 0, 11.5)
    assert step == Wait(12 * S), "the run lasts as long as it is said to"
    assert poll(generator, 0, 12.0)[0] is None


def test_calls_may_be_listed_in_any_order():
    later, sooner = {"at": 1, "f": "get", "args": ["k"]}, {"at": 0.5, "f": "get", "args": ["l"]}
    step, generator = poll(client_generator({"calls": [later, sooner]}), 0, 10.0)
    assert step == Wait(round(10.5 * S))
    assert poll(generator, 0, 10.5)[0] == Invocation(f="get", args=("l",))


def test_a_script_does_not_end_before_every_call_was_made():
    generator = client_generator({"calls": CALLS, "until": 0.2})
    step, generator = poll(generator, 0, 0.0)
    step, generator = poll(generator, 0, 0.15)
    assert isinstance(step, Invocation)
    step, generator = poll(generator, 0, 0.3)
    assert step is not None, "client 1 has still to come"


def test_a_script_reserves_the_same_writes_as_its_base_workload():
    base, listed = append({"reads": 0.5}), script({"of": "append", "with": {"reads": 0.5}, "calls": CALLS})
    taken = [reserve(each, each.generator(("n1",), seed=3), RESERVED)[0] for each in (base, listed)]
    assert taken[0] == taken[1]
    assert poll(client_generator({"calls": CALLS}), 0, 0)[0] == Wait(S // 10), (
        "and nothing is left over for the clients"
    )


def write(f, key, value):
    return {"at": 1, "f": f, "args": [key, value]}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"calls": [3]}, "calls.0 is not a mapping"),
        (
            {"calls": [{"at": -1, "f": "get"}]},
            "calls.0: at must be a number of at least 0 and below 86400, not -1",
        ),
        ({"calls": [{"at": True, "f": "get"}]}, "calls.0: at must be a number"),
        ({"calls": [{"at": float("nan"), "f": "get"}]}, "calls.0: at must be a number"),
        ({"calls": [{"at": float("inf"), "f": "get"}]}, "calls.0: at must be a number"),
        ({"calls": [{"at": 1, "by": -1, "f": "get"}]}, "calls.0: by must be a whole number"),
        ({"calls": [{"at": 1, "by": True, "f": "get"}]}, "calls.0: by must be a whole number"),
        ({"calls": [{"at": 1, "f": "get", "args": ["k"], "node": 1}]}, "calls.0: node must be a string"),
        (
            {"of": "mixed", "calls": [{"at": 1, "f": "txn", "args": [[["increment", "k", 1]]]}]},
            "only with `of: bank`",
        ),
        (
            {"of": "bank", "calls": [{"at": 1, "f": "txn", "args": [[["get", "counter-0-0", None]]]}]},
            "calls.0 is neither a transfer nor an audit",
        ),
        (
            {"of": "bank", "calls": [{"at": 1, "f": "txn", "args": [[["append", "ids", 1]]]}]},
            "calls.0 is neither a transfer nor an audit",
        ),
        ({"calls": [write("put", "k", 1)]}, "calls.0.f cannot be 'put'; allowed: append, get"),
        (
            {"of": "mixed", "calls": [{"at": 1, "f": "txn", "args": [[["append", "k", "x"]]]}]},
            "calls.0.args: txn takes a list of steps",
        ),
        (
            {"of": "mixed", "calls": [{"at": 1, "f": "txn", "args": [[["append", 5, 1]]]}]},
            "calls.0.args: txn takes a list of steps",
        ),
        (
            {"of": "mixed", "calls": [{"at": 1, "f": "txn", "args": [[["get", 5, None]]]}]},
            "calls.0.args: txn takes a list of steps",
        ),
        ({"calls": [{"at": 1, "by": "x", "f": "get"}]}, "calls.0: by must be a whole number"),
        ({"calls": [{"at": 1, "f": "get", "when": 3}]}, "calls.0: unknown option 'when'"),
        ({"calls": [{"at": 1}]}, "calls.0: f is missing"),
        (
            {"calls": [{"at": 1, "f": "shout"}]},
            "calls.0.f cannot be 'shout'; allowed: append, get, get_within",
        ),
        (
            {"calls": [{"at": 1, "f": "append", "args": ["k"]}]},
            "calls.0.args: append takes a key and a whole",
        ),
        (
            {"of": "mixed", "calls": [{"at": 1, "f": "put", "args": ["k", {"a": 1}]}]},
            "calls.0.args: put takes",
        ),
        ({"of": "mixed", "calls": [{"at": 1, "f": "put", "args": ["k", True]}]}, "calls.0.args: put takes"),
        (
            {"of": "mixed", "calls": [{"at": 1, "f": "cas", "args": ["k", None]}]},
            "calls.0.args: cas takes a key, a whole",
        ),
        ({"calls": [{"at": 1, "f": "peek", "args": ["k"]}]}, "calls.0.args: peek takes a list of keys"),
        (
            {"of": "mixed", "calls": [{"at": 1, "f": "txn", "args": [[["get", "k"]]]}]},
            "calls.0.args: txn takes a list of steps",
        ),
        (
            {"calls": [{"at": 1, "f": "append", "args": ["k", 1 << 63]}]},
            "calls.0.args: append takes a key and a",
        ),
        (
            {"calls": [write("append", "k", 7), write("append", "k", 7)]},
            "calls.1 writes k=7, as calls.0 does",
        ),
        (
            {"of": "mixed", "calls": [write("append", "k", 7), write("put", "k", 8)]},
            "calls.1 writes k, as calls.0 does: only appends to a list or adds to a set may share a key",
        ),
        (
            {"of": "mixed", "calls": [write("put", "k", 7), write("put", "k", 8)]},
            "calls.1 writes k, as calls.0",
        ),
        ({"of": "banana"}, "of cannot be 'banana'"),
        ({"calls": "all"}, "calls must be a list"),
    ],
)
def test_invalid_script_options_are_refused(options, message):
    with pytest.raises(SettingError, match=message.replace("(", r"\(")):
        script(options)


def test_a_script_accepts_every_operation_of_the_mixed_workload():
    generator = mixed({"reads": 0.5, "bounded": 0.5}).generator(("n1", "n2"), seed=3)
    seen = set()
    for _ in range(500):
        step, generator = poll(generator, 0, 0)
        entry = {"at": 0, "f": step.f, "args": list(step.args), "node": step.node}
        script({"of": "mixed", "calls": [entry]})
        seen.add(step.f)
    assert seen == {"append", "add", "put", "increment", "cas", "get", "get_within", "peek", "txn"}


def test_a_script_needs_a_client_for_every_call():
    text = "name: x\nmode: sync\nworkload: {name: script, clients: 2, of: append, until: 1.0, calls: [%s]}\n"
    scenario_file.parse(text % "{at: 0.5, by: 1, f: append, args: [k, 1]}", "s.yaml")
    with pytest.raises(UsageError, match=r"s.yaml:3:\d+: workload.clients: .* 3 clients .*has 2"):
        scenario_file.parse(text % "{at: 0.5, by: 2, f: append, args: [k, 1]}", "s.yaml")


def test_a_call_that_collides_with_a_reserved_write_is_refused():
    with pytest.raises(UsageError, match=r"calls\.1: list-0=0 collides with one of Acked's own writes"):
        client_generator({"calls": [write("append", "list-0", 5000), write("append", "list-0", 0)]})


def test_a_script_may_write_a_list_set_or_counter_more_than_once():
    calls = [write(f, f"{f}-key", value) for f in ("append", "add", "increment") for value in (7001, 7002)]
    client_generator({"of": "mixed", "calls": calls})
