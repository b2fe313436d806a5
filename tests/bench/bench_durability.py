"""How fast a history is checked: appends and reads on three nodes, with a failover that loses a thousand writes.

    python -m tests.bench.bench_durability [OPERATIONS]

Prints operations a second and the peak memory of each checker, each in a process of its own. "BlackBox" is
`Durability` without reports, after a hundred faults.
"""

import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from itertools import groupby, islice
from pathlib import Path

from msgspec.structs import replace

from checkers.consistency.convergence import Convergence
from checkers.consistency.dirty_reads import DirtyReads
from checkers.durability.copies import CopiesAtAck
from checkers.durability.lost_writes import Durability
from harness.analysis.grouping import group_findings
from harness.api.checker import RecordedRun
from harness.api.contract import Mode, contract_for
from harness.api.events import Cause, Elected, Medium, NodeEvent, Stored
from harness.api.generator import Context
from harness.api.injection import Effect, Evidence, Injection, Stall
from harness.api.run_state import Ending, Recovery, RunState
from harness.history.history import Origin
from harness.history.operation import Invocation, Outcome, Reply
from harness.history.reader import read_recorded
from harness.history.recorder import Recorder, Spool
from harness.scenario.workloads.standard import append

NODES = ("n1", "n2", "n3")
STEP_NS = 100_000
GROUP = 8
"""How many entries a flush covers."""
LOST = 1_000
CHECKERS = (Durability, CopiesAtAck, DirtyReads, Convergence)


def write_history(path: Path, count: int) -> None:
    """Record `count` operations; the last LOST of the first half are acknowledged and lost."""
    workload = append({})
    generator = workload.generator(NODES, seed=1)
    lists: dict[str, list[int]] = {}
    offset, half = 0, count // 2
    with Spool() as spool:
        recorder = Recorder(spool.open(path), Origin.now())
        for index in range(count):
            now_ns = index * STEP_NS
            step, generator = generator.next(Context(now_ns=now_ns, worker=0, process=0, busy=0))
            assert isinstance(step, Invocation)
            number = recorder.call(step, process=0, call_ns=now_ns)
            reply = Reply(node="n1", value=[lists.get(step.args[0][0], [])] if step.f == "peek" else None)
            if step.f == "get":
                reply = Reply(node="n1", value=lists.get(step.args[0], []))
            if step.f == "append":
                key, value = step.args
                offset += 1
                kept = lists.setdefault(key, [])
                if not half - LOST <= index < half:
                    kept.append(value)
                epoch = 1 if index < half else 2
                reply = Reply(node=f"n{epoch}", epoch=epoch, offset=offset)
            recorder.returned(number, Outcome.OK, return_ns=now_ns + STEP_NS * GROUP * 4, reply=reply)
        now_ns = (count + 1000) * STEP_NS
        for node in NODES:
            for read in workload.final_reads(lists, node):
                number = recorder.call(read, process=0, call_ns=now_ns)
                shown = [lists[key] for key in read.args[0]]
                recorder.returned(
                    number, Outcome.OK, return_ns=now_ns + 1, reply=Reply(node=node, value=shown)
                )


def reports(path: Path, count: int) -> Iterator[NodeEvent]:
    """Yield what the nodes reported: flushes of groups of entries, and an election in the middle."""
    half_ns = count // 2 * STEP_NS
    entries = ((op.epoch or 0, op.offset, op.call_ns) for op in read_recorded(path) if op.offset is not None)
    yield Elected(node="n1", at_ns=0, epoch=1, cause=Cause.BOOTSTRAP, heard=NODES, log_epoch=0, log_offset=0)
    kept = 0
    for (epoch, lost), alike in groupby(
        entries, key=lambda entry: (entry[0], half_ns - LOST * STEP_NS <= entry[2] < half_ns)
    ):
        if epoch == 2:
            heard = ("n2", "n3")
            cause = Cause.ELECTION
            yield Elected(
                node="n2", at_ns=half_ns, epoch=2, cause=cause, heard=heard, log_epoch=1, log_offset=kept
            )
        for group in iter(lambda alike=alike: list(islice(alike, GROUP)), []):
            first, last, at_ns = group[0][1], group[-1][1], group[-1][2] + STEP_NS
            kept = kept if lost else last
            for node in NODES[:1] if lost else NODES:
                yield Stored(node=node, at_ns=at_ns, epoch=epoch, first=first, last=last, medium=Medium.DISK)


def kills(count: int) -> list[Injection]:
    """Return a hundred kills of a replica, spread over the run."""
    every_ns = count * STEP_NS // 100
    kill = partial(
        Injection,
        fault="kill",
        targets=("n3",),
        effects=(Effect.KILLED,),
        injected=(Evidence(what="gone", shown=True),),
    )
    return [
        kill(id=id_, from_ns=at_ns, injected_ns=at_ns, healing_ns=at_ns + STEP_NS, until_ns=at_ns + STEP_NS)
        for id_, at_ns in enumerate(range(0, 100 * every_ns, every_ns))
    ]


def check_history(path: Path, count: int, name: str) -> None:
    run = RecordedRun(
        contract=contract_for(Mode.ASYNC, NODES),
        history=read_recorded(path),
        workload=append({}),
        injections=(),
        events=sorted(reports(path, count), key=lambda event: event.at_ns),
        reports=True,
        state=RunState(endings=(Ending(recovery=Recovery(primary="n2", settled=True, recovered=True)),)),
        stopped_ns=(count + 500) * STEP_NS,
    )
    if name == "BlackBox":
        run = replace(run, reports=False, events=(), injections=kills(count))
    if name == "Stalled":
        stalled = (Evidence(what="stalled", shown=True, node="n3", stall=Stall(for_ns=100 * STEP_NS)),)
        stalls = [replace(each, effects=(), injected=stalled) for each in kills(count)]
        run = replace(run, reports=False, events=(), injections=stalls)
    loaded_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    checker = next(
        kind
        for kind in CHECKERS
        if kind.__name__ == {"BlackBox": "Durability", "Stalled": "CopiesAtAck"}.get(name, name)
    )()
    before = time.monotonic()
    (result,), _ = group_findings([checker.check(run)])
    took = time.monotonic() - before
    peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    print(
        f"{name:13} {count / took:>9,.0f} operations/s ({took:5.1f} s), peak memory {peak_mb:.0f} MB "
        f"(of which {loaded_mb:.0f} MB before): {result.verdict}, {result.summary}",
        flush=True,
    )


def main() -> None:
    if len(sys.argv) == 4:
        check_history(Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
        return
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        write_history(path, count)
        print(f"{count:,} operations, history {path.stat().st_size / 1e6:.0f} MB")
        for name in (*(kind.__name__ for kind in CHECKERS), "BlackBox", "Stalled"):
            subprocess.run([sys.executable, __file__, str(path), str(count), name], check=True)


if __name__ == "__main__":
    main()
