"""How large and how fast the page of a million operations is for a failed run.

    python -m tests.bench.bench_report [OPERATIONS [DIRECTORY]]

The goals are 5 MB, 20 s to make the page and 3 s to open it. The run is a simulated run with a planted bug, whose
history, reports and faults are repeated with new times. A DIRECTORY keeps the inputs and the pages.
"""

import random
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import msgspec
from playwright.sync_api import sync_playwright

from harness.record.recording import Recording
from harness.report import run_page

SCENARIO = """
name: million
mode: semi_sync
backend: sim
settings: {bug: promote-the-shortest-log}
workload: {name: append, clients: 16, rate: 2000}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1.5, for_s: 2}
  - {kill: {}, target: primary, at_s: 3, for_s: 2}
"""
ROUND_NS = 7_500_000_000
SHIFTED = re.compile(rb'("(?:id|call|return|recv|[a-z]+_ns)":)(\d+)')

ZOOM = """async () => {
  const stage = document.querySelector(".tl-stage"), frames = [];
  stage.scrollIntoView();
  for (let i = 0; i < 60; i++) {
    const began = performance.now();
    stage.dispatchEvent(new WheelEvent("wheel", {ctrlKey: true, deltaY: i < 30 ? -20 : 20, clientX: 600}));
    await new Promise(requestAnimationFrame);
    frames.push(performance.now() - began);
  }
  return frames;
}"""


def write_reports(run: Path) -> str:
    """Write the reports from the recorded result, and return how long that took."""
    began, cpu_s = time.monotonic(), time.process_time()
    run_page.write_run(Recording(run))
    return f"{time.monotonic() - began:.1f} s ({time.process_time() - cpu_s:.1f} s of CPU)"


def repeated(lines: bytes, rounds: int, ids: int) -> bytes:
    """Repeat JSON lines with later times and new ids. Answers get noise, so that the rounds don't compress."""
    fields, noise = [(name, int(value)) for name, value in SHIFTED.findall(lines)], random.Random(1)
    template = SHIFTED.sub(rb"\1%d", lines.replace(b"%", b"%%"))

    def shifted(name: bytes, number: int) -> int:
        return (
            number * ids
            if name == b'"id":'
            else number * ROUND_NS + (name == b'"return":') * noise.getrandbits(19)
        )

    return lines + b"".join(
        template % tuple(value + shifted(name, n) for name, value in fields) for n in range(1, rounds)
    )


def make_run(run: Path, operations: int) -> None:
    run.with_suffix(".yaml").write_text(SCENARIO)
    argv = [sys.executable, "-m", "harness", "run", run.with_suffix(".yaml"), "--directory", run]
    assert subprocess.run(argv, capture_output=True, check=False).returncode == 1
    header, lines = (run / "history.jsonl").read_bytes().split(b"\n", 1)
    calls = lines.count(b'"call":')
    rounds = -(-operations // calls)
    (run / "history.jsonl").write_bytes(header + b"\n" + repeated(lines, rounds, calls))
    for path in (run / "injections.jsonl", *(run / "evidence").iterdir()):
        path.write_bytes(repeated(path.read_bytes(), rounds, 2))
    result = msgspec.json.decode((run / "results.json").read_bytes())
    injections = repeated(msgspec.json.Encoder().encode_lines(result["injections"]), rounds, 2)
    result["injections"] = msgspec.json.Decoder().decode_lines(injections)
    (run / "results.json").write_bytes(msgspec.json.encode(result))


def measure(name: str, made: str, path: Path) -> None:
    with sync_playwright() as playwright:
        arguments = ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND"]
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=arguments)
        page = browser.new_page(viewport={"width": 1280, "height": 1000})
        session = page.context.new_cdp_session(page)
        session.send("Performance.enable")

        def cpu_s(metric: str) -> float:
            return next(
                m["value"] for m in session.send("Performance.getMetrics")["metrics"] if m["name"] == metric
            )

        page.screenshot()  # the browser has finished starting
        began = time.monotonic()
        page.goto(path.as_uri())
        page.wait_for_selector(".tl-live")
        opened, before_s = (
            f"{time.monotonic() - began:.1f} s ({cpu_s('ProcessTime'):.1f} s of CPU)",
            cpu_s("ThreadTime"),
        )
        frames_ms = page.evaluate(ZOOM)
        frame_ms = 1000 * (cpu_s("ThreadTime") - before_s) / len(frames_ms)
        print(
            f"{name}: {path.stat().st_size / 1e6:.2f} MB, made in {made}, opened in {opened}, "
            f"a frame of zooming in {statistics.median(frames_ms):.0f} ms ({frame_ms:.0f} ms of CPU)",
            flush=True,
        )


def main() -> None:
    operations = int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(sys.argv[2] if len(sys.argv) > 2 else scratch).resolve()
        run = directory / "run"
        if not run.exists():
            directory.mkdir(exist_ok=True)
            make_run(run, operations)
        measure("the page", write_reports(run), run / "report.html")


if __name__ == "__main__":
    main()
