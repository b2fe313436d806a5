"""`acked check --certificates`: compares certificates with the raw history, without the checkers' code."""

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from harness import plugins
from harness.api.verifier import Conclusion, Verifier
from harness.cli.display import print_result
from harness.errors import UsageError
from harness.record import certificates
from harness.verdict import ExitCode

_SHOWN = 5


def verify(certificate: Path, history: Path | None, *, as_json: bool) -> int:
    """Check one certificate or all in a folder, print the result, and return the exit code.

    Without `history`, the folder's own history counts.
    """
    if history is None and not certificate.is_dir():
        raise UsageError(f"{certificate}: name the history, too, or its folder")
    history = history or certificate
    if history.is_dir():
        history /= "history.jsonl"
    files = certificates.in_folder(certificate) if certificate.is_dir() else (certificate,)
    claims = [_read(file) for file in files]
    if not history.is_file():
        raise UsageError(
            f"{history}: there is no such history; convert other formats: acked export --to jsonl"
        )
    verifier: Verifier = plugins.load("acked.verifiers", "certificates")
    conclusions = dict(zip(files, verifier(claims, history), strict=True))
    refusals = [
        f"{file.name}: {each.refusal}" if len(files) > 1 else each.refusal
        for file, each in conclusions.items()
        if each.refusal
    ]
    result = {
        "accepted": bool(files) and not refusals,
        "refusal": "; ".join(refusals),
        "true": [line for each in conclusions.values() for line in each.true],
        "unchecked": [line for each in conclusions.values() for line in each.unchecked],
    }
    lines = (
        _lines(conclusions) if files else [f"{certificate}: no certificate found, so nothing was compared"]
    )
    print_result(result, lines, as_json=as_json)
    if refusals:
        return ExitCode.VIOLATED
    return ExitCode.HOLDS if files and not result["unchecked"] else ExitCode.INCONCLUSIVE


def _read(certificate: Path) -> Any:
    try:
        return json.loads(certificate.read_bytes())
    except OSError as error:
        raise UsageError(f"{certificate}: can't be read: {error.strerror or error}") from error
    except (ValueError, RecursionError) as error:
        raise UsageError(f"{certificate}: not JSON: {error}") from error


def _lines(conclusions: Mapping[Path, Conclusion]) -> Iterator[str]:
    for file, each in conclusions.items():
        yield from (f"  true: {line}" for line in each.true[:_SHOWN])
        if more := len(each.true[_SHOWN:]):
            yield f"  true: {more:,} more, which --json lists"
        yield from (f"  not checked: {line}" for line in each.unchecked)
        accepted = "accepted as far as it could be checked" if each.unchecked else "ACCEPTED"
        yield f"{file}: REFUSED: {each.refusal}" if each.refusal else f"{file}: {accepted}"
