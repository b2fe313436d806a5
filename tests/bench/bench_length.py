"""The memory that checking and reporting take for each acknowledged write.

    python -m tests.bench.bench_length SHORT_RUN LONG_RUN

Takes the directories of two runs of one scenario, for example with `--set time_limit_s=30` and `=300`. Checks each
run and renders its page in a new process, as `acked run` does at its end. Prints the peak memory and the CPU time,
and their slopes between the two runs. The memory should grow by about 2 KB a write.
"""

import multiprocessing
import resource
import sys
import time
from pathlib import Path

from harness.analysis import run_analysis
from harness.record.recording import Recording
from harness.report import run_page


def measure(directory: Path) -> tuple[int, int, float]:
    """Return the acknowledged writes of a run, the peak memory in bytes, and the CPU time in seconds."""
    recording = Recording(directory)
    result = run_analysis.analyze(recording)
    page = run_page.render_run(run_page.load(recording))
    peak_bytes, cpu_s = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024, time.process_time()
    print(
        f"{directory}: {result.verdict}, {result.acknowledged:,} writes, {result.lost} lost; "
        f"{peak_bytes / 1e6:.0f} MB, {cpu_s:.1f} s of CPU, page {len(page) / 1e6:.1f} MB",
        flush=True,
    )
    return result.acknowledged, peak_bytes, cpu_s


def main(short: str, long: str) -> None:
    """Measure both runs, and print the slopes."""
    with multiprocessing.Pool(1, maxtasksperchild=1) as pool:
        first, second = pool.map(measure, (Path(short), Path(long)), chunksize=1)
    writes, peak_bytes, cpu_s = (more - less for less, more in zip(first, second, strict=True))
    print(f"each further write: {peak_bytes / writes:.0f} bytes, {cpu_s / writes * 1e6:.0f} µs of CPU")


if __name__ == "__main__":
    main(*sys.argv[1:])
