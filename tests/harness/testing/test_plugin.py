"""The pytest plugin, as a user's suite sees it."""

import re
import signal
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from harness.record import formats, run_directory
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.scenario import scenario_file
from tests.support.waiting import wait_until

DOCS = Path(__file__).parents[3] / "docs/how-to/use-pytest.md"
pytestmark = pytest.mark.slow

PLAIN = (sys.executable, "-m", "pytest", "-W", "error", "--strict-markers", "-p", "no:hypothesispytest")
PYTEST = (*PLAIN, "-p", "harness.testing.plugin")

SUITE = """
import copy
import time
import pytest

pytestmark = pytest.mark.acked(mode="async", backend="sim", workload={"rate": 40}, seed=1)
STRICT = "no acknowledged write is lost"

def isolate(cluster):
    cluster.wait(0.5)
    cut = cluster.inject("partition", shape="primary-isolated")
    cluster.wait(2.5)
    assert cluster.heal(cut).heal_proven
    cluster.wait(0.1)
    cluster.heal(cut)

@pytest.mark.acked(guarantee=STRICT)
def test_unfinished(acked_cluster):
    isolate(acked_cluster)

@pytest.mark.acked(guarantee=STRICT)
def test_expected(acked_cluster):
    time.sleep(0.05)
    isolate(acked_cluster)
    assert acked_cluster.finish().verdict == "failed"

def test_raises(acked, acked_cluster):
    kill = acked_cluster.inject("kill", "n1")
    for call, message in (
        (lambda: acked_cluster.wait("1"), "number of seconds"),
        (lambda: acked_cluster.wait(float("nan")), "number of seconds"),
        (lambda: acked_cluster.heal(copy.copy(kill)), "the same cluster"),
        (lambda: acked_cluster.inject("kill", for_s=1), "call wait"),
        (lambda: acked.run({"mode": "sync"}), "as keywords"),
        (lambda: acked.start(steps=[{"kill": {}}]), "does not run a scenario's steps"),
    ):
        with pytest.raises(pytest.fail.Exception, match=message):
            call()
    acked_cluster.inject("pause", "n3")
    acked_cluster.inject("kil")

@pytest.mark.acked("short.yaml", mode="sync", seed=2)
def test_fields(acked):
    run = acked.run(seed=3, system="./mine.py:Noisy")
    assert (run.name, run.mode, run.seed, run.page.is_file()) == ("short", "sync", 3, True)

def test_mistake(acked):
    acked.run(mode="qorum")

def test_unsupported(acked_cluster):
    acked_cluster.inject("failover-command", "n1", command=["echo"])

def test_no_hosts(acked):
    acked.start(backend="ssh")
"""

ADAPTERS = """
import asyncio
from nodes.systems.reference import ReferenceSystem as Reference

class Noisy(Reference):
    async def form(self):
        print("forming", end="")
        await super().form()

class OneConnection(Reference):
    busy = set()

    async def status(self, node):
        assert node not in self.busy, "another request is in progress"
        self.busy.add(node)
        try:
            await asyncio.sleep(0.1)
            return await super().status(node)
        finally:
            self.busy.remove(node)
"""


def run_suite(directory: Path, code: str, *options: str) -> subprocess.CompletedProcess[str]:
    (directory / "test_mine.py").write_text(code)
    (directory / "mine.py").write_text(ADAPTERS)
    return subprocess.run([*PYTEST, *options], cwd=directory, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module")
def suite(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("suite")
    (directory / "short.yaml").write_text("{name: short, mode: quorum, time_limit_s: 0.5}")
    done = run_suite(
        directory, SUITE, "--junitxml=junit.xml", "-o", "junit_logging=system-out", "--html=all.html"
    )
    assert "5 failed, 2 passed in" in done.stdout, done.stdout + done.stderr
    (directory / "output").write_text(done.stdout)
    return directory


def case(suite: Path, name: str) -> str:
    return ET.tostring(ET.parse(suite / "junit.xml").find(f".//testcase[@name='test_{name}']"), "unicode")


def run_of(suite: Path, name: str) -> Path:
    (directory,) = suite.glob(f"runs/*-test_{name}-s*")
    return directory


def test_an_unchecked_violation_fails_the_test_and_attaches_its_page(suite: Path) -> None:
    page, text = run_of(suite, "unfinished") / "report.html", case(suite, "unfinished")
    assert re.search(r"<failure.*FAILED.*lost", text, re.DOTALL)
    assert page.is_file()
    assert f'<property name="attachment" value="{page}"' in text
    assert f"[[ATTACHMENT|runs/{page.parent.name}/report.html]]" in text
    assert page.as_uri() in (suite / "output").read_text()
    assert re.search(rf"href=\S*{re.escape(page.as_uri())}", (suite / "all.html").read_text())


@pytest.mark.parametrize("name", ["expected", "fields"])
def test_a_passing_test_has_no_attachment(suite: Path, name: str) -> None:
    assert not re.search("<failure|<skipped|attachment", case(suite, name))


def test_a_steered_simulation_ignores_the_real_time(suite: Path) -> None:
    one, other = ((run_of(suite, name) / "history.jsonl").read_bytes() for name in ("unfinished", "expected"))
    assert one == other


def test_the_injected_faults_are_saved_as_a_scenario(suite: Path) -> None:
    (step,) = scenario_file.load(run_of(suite, "expected") / "scenario.yaml").faults
    assert (step.fault, step.options) == ("partition", {"shape": "primary-isolated"})
    assert 0.5 < step.at_s < 0.7, "the first write, and then half a simulated second"
    assert step.for_s == 2.5


def test_the_faults_of_a_failed_test_are_healed(suite: Path) -> None:
    result = formats.read(run_of(suite, "raises") / "results.json", RunResult)
    assert [(each.fault, each.heal_proven) for each in result.injections] == [("kill", True), ("pause", True)]
    assert "attachment" in case(suite, "raises")


def test_a_cluster_has_acknowledged_a_write_of_a_client_before_the_first_fault(suite: Path) -> None:
    run = Recording(run_of(suite, "raises"))
    writes = (each for each in run.history if each.process >= 0 and run.workload.writes(each))
    assert min(each.return_ns for each in writes if each.outcome == "ok") <= run.injections[0].from_ns


@pytest.mark.needs("machines")
def test_the_samples_of_the_status_take_turns_with_other_requests(tmp_path: Path) -> None:
    done = run_suite(
        tmp_path,
        "def test_status(acked):\n"
        "    cluster = acked.start(system='./mine.py:OneConnection', mode='quorum', workload={'rate': 20})\n"
        "    for _ in range(10):\n"
        "        cluster.status()\n"
        "        cluster.wait(0.1)\n",
    )
    assert "1 passed in" in done.stdout, done.stdout


@pytest.mark.needs("machines")
def test_a_cluster_finishes_if_pytest_is_killed(tmp_path: Path) -> None:
    run_suite(
        tmp_path,
        "import os, threading\n"
        "def test_killed(acked):\n"
        "    cluster = acked.start(mode='quorum', workload={'rate': 20})\n"
        "    threading.Timer(0.3, os.kill, (os.getpid(), 9)).start()\n"
        "    cluster.wait(600)\n",
    )
    directory = run_of(tmp_path, "killed")
    wait_until(lambda: not run_directory.in_progress(directory), "the run ends")
    assert formats.read(directory / "results.json", RunResult).verdict == "passed"


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("mistake", "<failure.*qorum.*quorum"),
        ("raises", "<failure.*'kil'.*kill"),
        ("no_hosts", "<failure.*--node"),
        ("unsupported", "(?s)<failure.*can identify the server.*--acked-allow-skipped"),
    ],
)
def test_a_test_that_cannot_run_says_why(suite: Path, name: str, message: str) -> None:
    assert re.search(message, case(suite, name))


QUOTING = r"""
import pytest

LOG = "FATAL ##[error]a\n  ::error::b"

def test_fails(acked):
    print(LOG)
    pytest.fail(LOG, pytrace=False)

def test_raises(acked):
    raise AssertionError(LOG)

def test_skips(acked):
    pytest.skip(LOG)
"""


def test_no_report_contains_a_command_of_a_ci_service(tmp_path: Path) -> None:
    output = run_suite(tmp_path, QUOTING, "-rA", "-vv").stdout
    assert "2 failed, 1 skipped" in output and r"FATAL ##\u005berror]a" in output
    assert not re.search(r"^\s*::|##\[", output, re.MULTILINE)


UNSUPPORTED = """
def test_scenario(acked):
    acked.run(mode="async", backend="sim", steps=[{"failover-command": {"command": ["echo"]}}])

def test_cluster(acked):
    acked.start(mode="async", backend="sim").inject("failover-command", "n1", command=["echo"])
"""


@pytest.mark.parametrize(
    ("options", "code", "summary"), [((), 1, "2 failed in"), (("--acked-allow-skipped",), 0, "2 skipped in")]
)
def test_a_fault_that_the_backend_lacks_is_skipped_only_on_request(tmp_path, options, code, summary):
    done = run_suite(tmp_path, UNSUPPORTED, *options)
    assert done.returncode == code and summary in done.stdout, done.stdout


@pytest.mark.needs("machines")
def test_the_examples_of_the_documentation_pass_on_real_processes(tmp_path: Path) -> None:
    code = "\n".join(re.findall(r"```python\n(.*?)```", DOCS.read_text(), re.DOTALL))
    done = run_suite(
        tmp_path, code, "-k", "not semi_sync and not generated", "--acked-seed=5", "--acked-results=kept"
    )
    assert "2 passed, 2 deselected in" in done.stdout, done.stdout
    assert len(list(tmp_path.glob("kept/*-s5"))) == 2


@pytest.mark.long
def test_the_hypothesis_example_of_the_documentation_passes(tmp_path: Path) -> None:
    (code,) = re.findall(r"```python\n(from hypothesis.*?)```", DOCS.read_text(), re.DOTALL)
    done = run_suite(
        tmp_path, code.replace("max_examples", "derandomize=True, max_examples"), "--acked-backend=sim"
    )
    assert "1 passed in" in done.stdout, done.stdout


@pytest.mark.needs("machines")
def test_ctrl_c_heals_and_keeps_the_run(tmp_path: Path) -> None:
    (tmp_path / "test_mine.py").write_text(
        "def test_long(acked):\n"
        "    cluster = acked.start(mode='quorum', workload={'rate': 20})\n"
        "    cluster.inject('kill', 'replica')\n"
        "    print('injected', flush=True)\n"
        "    cluster.wait(600)\n"
    )
    argv = ["env", "--default-signal=INT", *PYTEST, "-s"]
    with subprocess.Popen(argv, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as process:
        assert any("injected" in line for line in process.stdout)
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=120)
    assert process.returncode == pytest.ExitCode.INTERRUPTED
    (kill,) = formats.read(run_of(tmp_path, "long") / "results.json", RunResult).injections
    assert kill.heal_proven


def test_a_project_with_its_own_harness_module_opts_in_and_gets_an_error_on_a_clash(tmp_path: Path) -> None:
    (tmp_path / "harness.py").write_text("MINE = True")
    (mine := tmp_path / "test_mine.py").write_text(
        "import harness\ndef test_mine(): assert harness.MINE\ndef test_with_acked(acked): pass\n"
    )

    def output() -> str:
        return subprocess.run(PLAIN, cwd=tmp_path, capture_output=True, text=True, check=False).stdout

    assert re.search("fixture 'acked' not found.*1 passed, 1 error", output(), re.DOTALL)
    (tmp_path / "harness.py").rename(tmp_path / "nodes.py")
    mine.write_text(mine.read_text().replace("harness", "nodes"))
    (tmp_path / "pytest.ini").write_text(re.findall(r"\[pytest]\n.*", DOCS.read_text())[0])
    assert re.search("nodes.py' shadows Acked's package nodes.*1 passed, 1 error", output(), re.DOTALL)
