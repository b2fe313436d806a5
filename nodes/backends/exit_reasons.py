"""Finds the line in a server's output that explains why the server ended, and recognizes crashes.

The last line often states only that the server has exited, or is the end of a stack trace. The functions here take
the recent lines of one start of the server, oldest first.
"""

import errno
import itertools
import os
import re
import signal
from collections.abc import Sequence

from harness.api.server_failures import OPERATOR_ACTION, ROUTINE_LINE

PANIC = "panic"
ASSERTION = "assertion"

FATAL_SIGNALS = {
    int(number): number.name
    for number in (
        *(signal.SIGSEGV, signal.SIGABRT, signal.SIGBUS, signal.SIGILL),
        *(signal.SIGFPE, signal.SIGSYS, signal.SIGTRAP, signal.SIGPIPE),
    )
}
"""The signals that a process causes itself, by number."""

_GO_PANIC_STATUS = 2
_RUST_PANIC_STATUS = 101
_PANIC_STATUSES = (_GO_PANIC_STATUS, _RUST_PANIC_STATUS)

_ASSERTION = re.compile(
    r"[Aa]ssertion\b.* fail|\bAssertionError\b|==> .* is not true|\bTRAP: (failed Assert|FailedAssertion)"
    r"|\] Check failed: |\bInvariant failure|\bFatal assertion\b"
)
_PANIC = re.compile(
    r"^(panic|fatal error): |^Fatal Python error: |\bpanicked at |^terminate called |^F\d{4,8} |\bPANIC[]:]"
    r'|level"?[:=] ?"?panic|^thread \d+ panic: |Sanitizer: |Guru Meditation: '
    r"|^(Kernel pid terminated|Runtime terminating during boot|init terminating in do_boot)"
)
_HANDLED_SIGNAL = re.compile(
    r"^(?:# +)?(SIG(?:SEGV|ABRT|BUS|ILL|FPE))(?:: | \(0x)|(?:crashed by|got|^Error:) signal:? (4|6|7|8|11)\b"
)
"""A server's own report of a fatal signal, after which it may exit with an ordinary status."""

_FATAL = re.compile(
    r"\b(FATAL|FTL|CRITICAL)[]:]|^(?i:fatal)\b|\d\S* +FATAL |level\"?[:=] ?\"?fatal|\d C \| |\"s\":\"F\""
    r"|^[\w.$]+(Error|Exception):|^Exception in thread |^Caused by: "
)
_ERROR = re.compile(
    r"\b(ERROR|ERR)\b(?!\]? Aborting)|\[error\]|^(?i:error)\b|level\"?[:=] ?\"?error|\d E \| |\"s\":\"E\""
)
_WARNING = re.compile(r"\bWARN(ING)?\b")
_EXCEPTION = re.compile(r"[\w.$]+(Error|Exception):")
_REFUSED_SETTING = re.compile(r"unrecognized|unknown (variable|option|field)|not defined|invalid value", re.I)
_ABOUT_CONFIGURATION = re.compile(r"config", re.IGNORECASE)
_SYSTEM_ERROR = re.compile("|".join(re.escape(f": {os.strerror(number)}") for number in errno.errorcode))
_FAILURE = re.compile(r"\b(cannot|can't|could not|unable to|failed|denied|refused)\b", re.IGNORECASE)
_CONSEQUENCE = re.compile(
    r"the database system is (starting up|shutting down|in recovery|not yet accepting)|terminating connection"
    r"|^Crash dump is being written|^\s*\d+: "
    r"|If you get repeated assertion|Unknown/unsupported storage engine|Plugin ('\w+' )?(init|registration)"
    r"|BUG REPORT (START|END)|aborting after \w+\(\) failure|PatroniFatalException|error happened above"
    r"|Exiting JVM with code|^--- |^\*\*\* FATAL CONFIG"
)
"""Lines that accompany an exit without giving its cause."""
_MESSAGE_FOLLOWS = re.compile(r"panicked at .*:$|^terminate called after ")
"""Rust and C++ give the message on the next line."""

_TIMESTAMP = re.compile(r"\d{4}[-/]\d\d[-/]\d\d|\d\d?:\d\d:\d\d([.,]\d+)?|\b1\d{9}(\d{3})*(\.\d+)?\b")

_SHELL_SIGNALS = {
    "Segmentation fault": "SIGSEGV",
    "Aborted": "SIGABRT",
    "Bus error": "SIGBUS",
    "Illegal instruction": "SIGILL",
}
_CHILD_CRASH = re.compile(
    rb"\(PID \d+\) was terminated by signal (4|6|7|8|11)\b|\bterminated by (SIG(?:SEGV|ABRT|BUS|ILL|FPE))\b"
    rb"|^(\S+: line \d+: +\d+ )?(%b)(?(3) |(?: \(core dumped\))?$)" % "|".join(_SHELL_SIGNALS).encode(),
    re.MULTILINE,
)
"""The words with which PostgreSQL, supervisord and shells report that a fatal signal has ended their child."""

REPORT_LINES = 40
"""How many lines of a crash report `find_reported_status` needs."""

NEARBY_LINES = 20
"""How many lines before an exit or a crash report may explain it."""

_ABORT_REPORT = re.compile(
    r"^\S+: \S+:\d+: .*Assertion .* failed\.$|^Assertion failed: .*: \d+\)$"
    r"|^terminate called |^Fatal Python error: |# ==> \S+:\d+ .* is not true$|# Guru Meditation: "
)
"""The lines that glibc, musl, libstdc++, Python and Redis print immediately before they abort."""
_RUST_REPORT = re.compile(r"^thread 'main'( \(\d+\))? panicked at ")
"""A Rust program may survive the panic of any other thread."""
_GO_REPORT = re.compile(r"^(panic|fatal error): ")
_GO_STACK = re.compile(r"goroutine \d+ .*\]:$|runtime stack:$")
_GO_HANDLER_LINES = 12
"""How many lines of a stack trace may belong to a function that has recovered from a panic."""


def find_exit_reason(lines: Sequence[str], *, may_have_crashed: bool = True) -> str:
    """Return the line that best explains why a server exited, or "" if there are no lines.

    A panic or a failed assertion is preferred, and then the last error of the highest level. A routine line is
    returned only if nothing else is left. Without `may_have_crashed`, any panic is one that the server survived.
    """
    candidates = _candidates(lines)
    reason = _find_last(candidates, _ASSERTION, _PANIC) if may_have_crashed else ""
    reason = reason or _find_error(candidates)
    reason = reason or _find_last(candidates, _HANDLED_SIGNAL)
    reason = reason or _find_last(candidates, _REFUSED_SETTING)
    reason = reason or _find_last(candidates[-3:], _SYSTEM_ERROR) or _find_last(candidates[-3:], _FAILURE)
    reason = reason or "".join((candidates or lines)[-1:])
    if _MESSAGE_FOLLOWS.search(reason):
        return " ".join(line.strip() for line in lines[lines.index(reason) :][:2])
    return reason


def find_last_error(lines: Sequence[str]) -> str:
    """Return the last error that a running server has logged, or else its last line."""
    candidates = _candidates(lines)
    return _find_last(candidates, _FATAL, _ERROR) or _find_last(candidates, _FAILURE) or "".join(lines[-1:])


def find_crash(lines: Sequence[str], status: int) -> str:
    """Return `UnexpectedExit.crashed_by` for a process that ended with this status after printing these lines."""
    # A shell reports a child that a signal has ended with the signal's number plus 128.
    number = -status if status < 0 else status - 128
    fatal_signal = FATAL_SIGNALS.get(number, "")
    if status == 0 or (0 < number < signal.SIGRTMIN and not fatal_signal):
        return ""
    candidates = _candidates(lines)
    reason = _find_last(candidates, _ASSERTION, _PANIC)
    if reason and (fatal_signal or status in _PANIC_STATUSES or not _was_survived(reason, candidates)):
        return ASSERTION if _ASSERTION.search(reason) else PANIC
    if match := _HANDLED_SIGNAL.search(_find_last(candidates, _HANDLED_SIGNAL)):
        return match[1] or FATAL_SIGNALS[int(match[2])]
    return fatal_signal


def find_child_crash(output: bytes) -> int | None:
    """Return the number of the fatal signal that, according to these complete lines, has ended a child process."""
    if not (match := _CHILD_CRASH.search(output)):
        return None
    if match[1]:
        return int(match[1])
    name = match[2].decode() if match[2] else _SHELL_SIGNALS[match[4].decode()]
    return int(signal.Signals[name])


def find_child_crash_reason(lines: Sequence[str]) -> str:
    """Return the panic or failed assertion that preceded the crash of a child, or else the report of the crash."""
    if _find_last(_candidates(lines), _ASSERTION, _PANIC):
        return find_exit_reason(lines)
    return next((line for line in reversed(lines) if find_child_crash(line.encode())), "")


def may_begin_crash_report(line: str) -> bool:
    """Return whether `find_reported_status` should examine the output that begins with this line."""
    return any(pattern.search(line) for pattern in (_HANDLED_SIGNAL, _ABORT_REPORT, _RUST_REPORT, _GO_REPORT))


def find_reported_status(lines: Sequence[str]) -> int | None:
    """Return the exit status of a process whose own crash report begins with `lines[0]`, or None if none does.

    This shows a crash even if a wrapper starts the server again and says nothing. Only those reports count that a
    runtime or a signal handler prints as the process ends. A negative status is the number of a signal.
    """
    if match := _HANDLED_SIGNAL.search(lines[0]):
        return -signal.Signals[match[1]] if match[1] else -int(match[2])
    if _ABORT_REPORT.search(lines[0]):
        return -signal.SIGABRT
    if _RUST_REPORT.search(lines[0]):
        return _RUST_PANIC_STATUS
    if _GO_REPORT.search(lines[0]) and _is_fatal_go_panic(lines):
        return _GO_PANIC_STATUS
    return None


def explain_crash_report(before: Sequence[str], report: Sequence[str], status: int) -> tuple[str, str]:
    """Return `UnexpectedExit.crashed_by` and the line to quote for a crash report that follows `before`."""
    crashed_by = find_crash([*before, report[0]], status)
    if crashed_by in FATAL_SIGNALS.values() and find_child_crash(report[0].encode()):
        return crashed_by, report[0]  # earlier errors may be those of other children
    return crashed_by, find_exit_reason([*before, *report[:2]])


def without_timestamps(line: str) -> str:
    """Remove dates and times from a line, so that a server that only repeats itself shows no progress."""
    return _TIMESTAMP.sub("", line)


def _candidates(lines: Sequence[str]) -> list[str]:
    """Omit stack frames, routine lines, and lines that give no cause."""
    candidates = []
    for previous, line in itertools.pairwise(("", *lines)):
        details_a_warning = _EXCEPTION.match(line) and _WARNING.search(previous)
        if not (line.startswith(" ") or details_a_warning or _is_routine(line) or _CONSEQUENCE.search(line)):
            candidates.append(line)
    return candidates


def _is_fatal_go_panic(lines: Sequence[str]) -> bool:
    """Return whether Go's runtime printed these lines, and not a function that recovered from the panic."""
    message = list(itertools.takewhile(lambda line: not _GO_STACK.match(line), lines))
    frames = lines[len(message) + 1 :][:_GO_HANDLER_LINES]
    if not frames:
        return False
    # The runtime indents the message of a second panic that began while the first was being handled.
    if "[recovered" in message[0] or any(
        line.lstrip().startswith("panic: ") for line in message[1:] if line[:1].isspace()
    ):
        return True
    # The stack of a function that has recovered shows that `panic` called it.
    return not any(frame.startswith("panic(") for frame in frames[1:])


def _was_survived(panic: str, candidates: Sequence[str]) -> bool:
    """Return whether the server went on to log another error after a panic or a failed assertion."""
    later = itertools.takewhile(lambda line: line != panic, reversed(candidates))
    errors = [line for line in later if _FATAL.search(line) or _ERROR.search(line)]
    return bool(errors) and not any(map(_HANDLED_SIGNAL.search, errors))


def _is_routine(line: str) -> bool:
    """Return whether the first level that a line names is a routine one."""
    routine = ROUTINE_LINE.search(line)
    severe = (pattern.search(line) for pattern in (_PANIC, _FATAL, _ERROR))
    return routine is not None and all(match.start() > routine.start() for match in severe if match)


def _find_error(candidates: Sequence[str]) -> str:
    """Return the most informative of the consecutive errors with which the server ended."""
    for level in (_FATAL, _ERROR):
        errors: list[str] = []
        for line in reversed(candidates):
            if level.search(line):
                errors.append(line)
            elif errors:
                break
        if errors:
            setting = _find_last(candidates, _REFUSED_SETTING)
            if setting in errors or (setting and _ABOUT_CONFIGURATION.search(errors[0])):
                return setting
            return next(filter(OPERATOR_ACTION.search, errors), errors[0])
    return ""


def _find_last(lines: Sequence[str], *patterns: re.Pattern[str]) -> str:
    return next((line for line in reversed(lines) if any(pattern.search(line) for pattern in patterns)), "")
