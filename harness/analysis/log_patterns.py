"""Searches the system's logs for patterns that the user forbids, such as a panic. Any match is a violation."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from harness.api.checker import CheckResult, inconclusive_finding, result_of, violation
from harness.api.machine import LOG_CUT
from harness.errors import DamagedError, UsageError
from harness.history import json_lines
from harness.history.record import node_events
from harness.history.record.run_directory import LOGS
from harness.masking import Mask
from harness.text import plural

NAME = "log-patterns"

EXAMPLES = 5
"""The number of matching lines to show for each pattern."""

_LONGEST = 300

_VARIABLE = re.compile(
    r"(?<!\w)(?:/[\w.@-]+)+(?=/)|\b\w*\d\w*|\b[a-f]{8,}\b"
    r"|\b(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\b"
)


def pattern_of(line: str) -> str:
    """Return the start of a log line, with "#" in place of numbers, times, addresses, ids and directories."""
    words = _VARIABLE.sub("#", " ".join(line[: 2 * _LONGEST].split()))
    return re.sub(r"-?#(?:[ .,:/+#-]*#)?", "#", words)[: _LONGEST // 2]


def search(logs: Mapping[str, Iterable[str]], patterns: Sequence[re.Pattern[str]], mask: Mask) -> CheckResult:
    """Search `logs`, which maps each log's name to its lines. Quote matching lines with their secrets masked.

    If nothing matches but the logs are empty or incomplete, the result is inconclusive.
    """
    counts = {pattern.pattern: 0 for pattern in patterns}
    examples: dict[str, list[str]] = {pattern.pattern: [] for pattern in patterns}
    lines, cut = 0, []
    for name, log in logs.items():
        for number, line in enumerate(log, start=1):
            if line.startswith(LOG_CUT):
                cut.append(f"{name}:{number}: {mask.text(line.rstrip())[:_LONGEST]}")
                continue
            lines += 1
            for pattern in patterns:
                if pattern.search(line):
                    counts[pattern.pattern] += 1
                    if len(examples[pattern.pattern]) < EXAMPLES:
                        quote = mask.text(line.rstrip())[:_LONGEST]
                        examples[pattern.pattern].append(f"{name}:{number}: {quote}")
    findings = [
        violation(f"{plural(count, 'log line')} matching {pattern}", *examples[pattern])
        for pattern, count in counts.items()
        if count
    ]
    if not lines:
        findings.append(inconclusive_finding("there is no log to search"))
    if cut:
        title = f"lines are missing from {plural(len(cut), 'log')} and could not be searched"
        findings.append(inconclusive_finding(title, *cut))
    matches = sum(counts.values())
    summary = f"searched {plural(lines, 'line')} in {plural(len(logs), 'log')}: {matches} matched"
    anomalies = ("log-pattern",) if matches else ()
    statistics = {"lines": lines, "found": counts}
    return result_of(NAME, summary, findings, statistics=statistics, anomalies=anomalies)


def compile_patterns(patterns: Sequence[str]) -> tuple[re.Pattern[str], ...]:
    """Compile the patterns. Raises UsageError for an invalid one."""
    compiled = []
    for pattern in patterns:
        try:
            compiled.append(re.compile(pattern))
        except re.error as error:
            raise UsageError(f"--log-pattern {pattern}: not a regular expression: {error}") from error
    return tuple(compiled)


def logs_of_run(run: Path) -> Mapping[str, Iterable[str]]:
    """Return the lines of all logs in a run's directory, including the events that the nodes reported."""
    event_logs = {str(path.relative_to(run)): _event_lines(path) for path in node_events.files(run)}
    return {**logs_in(run / LOGS), **event_logs}


def _event_lines(path: Path) -> Iterator[str]:
    for _, record in json_lines.read(path, node_events.NodeOutputLine):
        yield LOG_CUT if record.cut else record.line


def logs_in(directory: Path) -> Mapping[str, Iterable[str]]:
    """Return a lazy reader for each file in a directory. Symlinks are skipped, since they may point anywhere."""
    paths = sorted(path for path in directory.rglob("*") if path.is_file() and not path.is_symlink())
    return {str(path.relative_to(directory)): _lines(path) for path in paths}


def _lines(path: Path) -> Iterator[str]:
    try:
        with path.open(encoding="utf-8", errors="backslashreplace") as file:
            yield from file
    except OSError as error:
        raise DamagedError(f"{path}: cannot be read: {error.strerror or error}") from error
