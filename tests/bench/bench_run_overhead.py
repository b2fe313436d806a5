"""The overhead of one run on the local backend, as a command of its own and as part of a batch.

    python -m tests.bench.bench_run_overhead [RUNS]

The run has three nodes of the reference store and no fault, and its clients work for only 0.1 s. The cost in a
batch is the difference between a long and a short batch, divided by the number of additional runs. CPU time is
that of the whole host, because kernel threads do a part of the work. So run this benchmark on an idle host.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from harness import host, interpreter

SCENARIO = (
    "{name: overhead, mode: quorum, backend: local, time_limit_s: 0.1, workload: {name: append, rate: 500}}"
)


def measure(directory: Path, times: int) -> tuple[float, float]:
    """Return the elapsed time and the CPU time of `acked run --times`, in seconds."""
    argv = interpreter.command("-m", "harness", "run", "overhead.yaml", f"--times={times}")
    before = host.measure_load()
    subprocess.run(argv, cwd=directory, capture_output=True, check=True)
    after = host.measure_load()
    elapsed_s = after.at_s - before.at_s
    return elapsed_s, elapsed_s * after.cpus - (after.idle_s - before.idle_s)


def main(runs: str = "10") -> None:
    with tempfile.TemporaryDirectory() as name:
        Path(name, "overhead.yaml").write_text(SCENARIO)
        alone, short, long = (measure(Path(name), times) for times in (1, 2, 2 + int(runs)))
    in_batch = tuple((more - less) / int(runs) for more, less in zip(long, short, strict=True))
    for label, (elapsed_s, cpu_s) in {"alone": alone, "in a batch": in_batch}.items():
        print(f"{label:<11} {elapsed_s:5.2f} s elapsed, {cpu_s:5.2f} s of CPU time")


if __name__ == "__main__":
    main(*sys.argv[1:])
