"""Only a fault's class and its entry point contain its name; other code asks the class."""

import ast
import functools
from pathlib import Path

from harness import plugins

ROOT = Path(__file__).parents[1]

NAMED = {
    "harness/api/runbook.py": "the last step of an operator's work is this fault, asked for by the run itself",
    "harness/scenario/builtin/fault_scenarios.py": (
        "a failure is an explanation of several faults, as an example scenario is"
    ),
    "harness/scenario/builtin/probe.py": "the probe is a plan of two faults",
    "harness/api/fault_scenario.py": "the steps that failures share",
    "harness/scenario/builtin/maintenance.py": "more failures",
    "harness/scenario/builtin/elections.py": "it defines fault scenarios",
    "harness/scenario/builtin/leaderless.py": "it defines fault scenarios",
    "harness/scenario/builtin/storage.py": "it defines the table of storage faults",
    "harness/verify/comparison.py": "the test cases of the comparison are scenarios, as the example scenarios are",
    "nodes/systems/mysql/system.py": "a system's own failures are explanations of several faults, too",
    "nodes/systems/compose/system.py": "it defines a fault scenario of its own",
    "harness/scenario/assembly.py": "it lists the order of the built-in faults in fuzzing",
    "harness/scenario/builtin/matrix.py": "it lists the order of the built-in faults in the matrix",
    "nodes/reference/bugs/": "a planted bug says which faults bring it to light",
    "nodes/mirror/bugs.py": "the planted bugs of the mirror do the same",
}
"""Where faults are named, and why."""

OTHER_WORDS = {
    "nodes/backends/ssh/backend.py": "a failure",
    "nodes/systems/redis/configuration.py": "a failure",
    "nodes/systems/postgresql/patroni.py": "a request to Patroni",
    "harness/verify/conformance.py": "a step of the check of an adapter",
    "harness/verdict.py": "a test case that held at its retry",
    "harness/history/record/batch_result.py": "a test case that held at its retry",
    "harness/api/capabilities.py": "what a disk does",
    "nodes/backends/local/fuse_image.py": "what a disk does",
    "nodes/agent/injectors/mapped_disk.py": "what a disk does",
    "nodes/backends/compose/backend.py": "a command of Compose",
    "nodes/backends/compose/exits.py": "an event of Docker",
    "nodes/backends/compose/machine.py": "a command of Docker",
    "nodes/protocol_sim/": "an action of the protocol simulator, which does not use the fault classes",
    "nodes/reference/commands.py": "a command of the store",
    "nodes/reference/requests.py": "a request to the store",
    "nodes/systems/postgresql/patroni_configuration.py": "a setting of Patroni",
    "nodes/systems/program.py": "a request to a client program",
    "nodes/systems/reference.py": "a request to the store",
}
"""Where the same word is the name of something else."""


@functools.cache
def fault_mentions() -> tuple[str, ...]:
    """Return each place that names a fault, as `path:line name`."""
    names = set(plugins.installed("acked.faults")).difference(plugins.third_party("acked.faults"))
    return tuple(
        f"{path.relative_to(ROOT)}:{node.lineno} {node.value}"
        for package in ("harness", "nodes", "checkers")
        for path in sorted((ROOT / package).rglob("*.py"))
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and node.value in names
    )


def test_only_the_class_of_a_fault_contains_its_name() -> None:
    known = (*NAMED, *OTHER_WORDS)
    assert [place for place in fault_mentions() if not place.startswith(known)] == []


def test_the_allow_list_of_fault_names_has_no_stale_entry() -> None:
    assert [
        path for path in (*NAMED, *OTHER_WORDS) if not any(p.startswith(path) for p in fault_mentions())
    ] == []
