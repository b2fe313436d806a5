"""The file of known findings, which lives in the user's repository.

known:
  - {finding: KEY, test_cases: "*.redis.*", loses: true, issue: DB-123, reason: Redis replicates asynchronously.}
"""

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

from msgspec import Struct

from harness.scenario import fields, yaml_document
from harness.scenario.fields import Readers, Validator
from harness.scenario.yaml_document import InvalidValue, YamlNode

_REQUIRED = {
    "finding": "copy the finding's key from the summary of a nightly run",
    "issue": "give the address or the name of the issue that tracks the finding",
    "reason": "say why the finding may stay for now",
}
_RENAMED = re.compile(r"(phantom|expectations/phantoms)(/|$)")


class KnownFinding(Struct, frozen=True, kw_only=True):
    """A finding that does not fail a nightly run.

    `finding` is the key of a cause, or its beginning up to a slash. `test_cases` holds patterns of names.
    Different bugs can share a key, so the entry excuses lost writes only if it says that the finding `loses` them.
    """

    finding: str
    issue: str
    reason: str
    test_cases: tuple[str, ...] = ("*",)
    loses: bool = False

    def covers(self, test_case: str) -> bool:
        """Return whether the entry applies to a test case."""
        return any(fnmatchcase(test_case, pattern) for pattern in self.test_cases)


def entry_for(
    known: Iterable[KnownFinding], key: str, test_case: str, *, loses: bool = False
) -> KnownFinding | None:
    """Return the entry that makes a finding known in a test case, if there is one. `loses` says that it lost writes."""
    matching = (entry for entry in known if f"{key}/".startswith(f"{entry.finding}/"))
    return next((entry for entry in matching if entry.covers(test_case) and (entry.loses or not loses)), None)


def load(path: Path) -> tuple[KnownFinding, ...]:
    """Read the file. Raises UsageError with file, line and field of each mistake."""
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
                validator.read(each, fields.text) for each in node["test_cases"].elements
            )
        entries.append(values)
    validator.finish()
    return tuple(KnownFinding(**values) for values in entries)


def _key(node: YamlNode) -> str:
    if "*" in (key := fields.text(node)):
        raise InvalidValue(f"{node} has a wildcard; allowed: a key, or its beginning up to a slash")
    if _RENAMED.match(
        key
    ):  # the entry would match nothing, and a nightly run would say that its finding is gone
        renamed = key.replace("phantoms", "dirty_reads").replace("phantom", "dirty-read")
        raise InvalidValue(f"{node} is a key of Acked 0.2; write {renamed!r}")
    return key.removesuffix("/")


def _issue(node: YamlNode) -> str:
    return f"#{node.value}" if type(node.value) is int else fields.text(node)
