"""Reads the file of known findings, in which a user lists the violations and problems that a nightly run accepts.

Each entry identifies one of them by its *key*, the name that Acked's reports give to the root cause:

known:
  - {finding: KEY, test_cases: "*.redis.*", loses: true, issue: DB-123, reason: Redis replicates asynchronously.}
"""

from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

from msgspec import Struct

from harness.scenario import fields, yaml_document
from harness.scenario.fields import Readers, Validator
from harness.scenario.yaml_document import InvalidValue, YamlNode

_REQUIRED = {
    "finding": "copy the finding's key from the summary of a nightly run",
    "issue": "give the URL or the ID of the issue that tracks the finding",
    "reason": "explain why the finding is acceptable for now",
}


class KnownFinding(Struct, frozen=True, kw_only=True):
    """A finding that does not fail a nightly run."""

    finding: str
    """The finding's key, or its leading components. For example, `a/b` matches the key `a/b/c`."""
    issue: str
    reason: str
    test_cases: tuple[str, ...] = ("*",)
    """Glob patterns for the names of the test cases to which the entry applies."""
    loses: bool = False
    """Whether the entry also matches if writes were lost. This is off by default, so that accepting a harmless
    bug does not hide a data loss that has the same key."""

    def covers(self, test_case: str) -> bool:
        """Return whether the entry applies to a test case."""
        return any(fnmatchcase(test_case, pattern) for pattern in self.test_cases)


def entry_for(
    known: Iterable[KnownFinding], key: str, test_case: str, *, loses: bool = False
) -> KnownFinding | None:
    """Return the entry that matches a finding in a test case, or None. `loses` means that writes were lost."""
    matching = (entry for entry in known if f"{key}/".startswith(f"{entry.finding}/"))
    return next((entry for entry in matching if entry.covers(test_case) and (entry.loses or not loses)), None)


def load(path: Path) -> tuple[KnownFinding, ...]:
    """Read a file of known findings. If it is invalid, raise a UsageError that gives the line of each error."""
    root = yaml_document.read(yaml_document.read_text(path), str(path))
    if root.value is None:
        return ()
    validator = Validator(root, "a file with a list of findings under `known:`", path.parent)
    validator.table(root, {"known": None})
    readers: Readers = {
        "finding": _key,
        "issue": _issue,
        "reason": fields.text,
        "test_cases": None,
        "loses": fields.flag,
    }
    entries = []
    for node in root["known"].elements:
        values = validator.table(node, readers)
        for key, advice in _REQUIRED.items():
            validator.require(node, key, advice)
        if "test_cases" in node.keys:
            values["test_cases"] = tuple(
                validator.read(element, fields.text) for element in node["test_cases"].elements
            )
        entries.append(values)
    validator.finish()
    return tuple(KnownFinding(**values) for values in entries)


def _key(node: YamlNode) -> str:
    key = fields.text(node)
    if "*" in key:
        raise InvalidValue(
            f"{node} has a wildcard; allowed: a key, or its leading components (a/b matches a/b/c)"
        )
    return key.removesuffix("/")


def _issue(node: YamlNode) -> str:
    return f"#{node.value}" if type(node.value) is int else fields.text(node)
