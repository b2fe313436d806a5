"""The JSON Schemas of the commands' `--json` output, which `acked list schemas` prints."""

from collections.abc import Mapping
from typing import Any

import msgspec

from harness.nights.outcome import NightResult
from harness.nights.plan import CellList
from harness.record.batch_result import BatchResult
from harness.record.summary import CommandFailure, RunSummary
from harness.search.fuzzing import FuzzResult
from harness.verify.verification import VerifyResult

RECORDS: Mapping[str, tuple[str, tuple[type, ...]]] = {
    "run": ("The output of acked run --json", (RunSummary, BatchResult)),
    "verify": ("The output of acked verify --json", (VerifyResult,)),
    "check": ("The output of acked check --json", (RunSummary, BatchResult)),
    "nightly": ("The output of acked nightly --json", (NightResult, CellList)),
    "fuzz": ("The output of acked fuzz --json", (FuzzResult,)),
}
"""The title of each schema, and the records that its command may print."""


def generate(name: str) -> Mapping[str, Any]:
    """Return the schema that `RECORDS` lists under this name."""
    title, records = RECORDS[name]
    choices, definitions = msgspec.json.schema_components((*records, CommandFailure))
    for definition in definitions.values():
        if "description" in definition:  # the indentation of docstrings depends on Python's version
            definition["description"] = " ".join(definition["description"].split())
        for field in definition.get("properties", {}).values():
            field.pop("default", None)
    definitions[CommandFailure.__name__]["additionalProperties"] = False
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": title,
        "anyOf": choices,
        "$defs": dict(sorted(definitions.items())),
    }
