"""The example without a primary passes, and each fault scenario finds a bug in a changed copy of its server."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.scenario.builtin.fault_scenarios import WITHOUT_PRIMARY, usual

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "how-to/test-without-a-primary.md").read_text()
COMMANDS, _ = re.findall(r"```\w+\n(.*?)```", PAGE, re.DOTALL)
CHECK, VERIFY = COMMANDS.splitlines()

STATUS = """
    async def status(self, node):
        try:
            restored = await self.client(node).send("restored")
        except ValueError as error:
            raise api.NodeError("no answer") from error
        return api.NodeStatus(role=api.Role.PEER, counts=restored.value)

    def client("""

NO_FLUSH = ("os.fsync(self.log.fileno())", "pass")
EXIT = 'sys.exit(f"cannot write the log: {error}")'
IGNORES_ERRORS = (EXIT, "pass")
TRUSTS_EARLIER_NODES = (
    "        async with await asyncio.start_server",
    """        others = [await ask(address, "peek") for address in set(self.addresses) - {self.address}]
        if all(others):
            self.elements = {element for (elements,) in others for element in elements}
            self.log.truncate(0)
            self.log.seek(0)
            self.append(self.elements)
        async with await asyncio.start_server""",
)
BUGS = {
    "probe": NO_FLUSH,
    "all-lose-power": NO_FLUSH,
    "early-power-cut": NO_FLUSH,
    "disk-log": NO_FLUSH,
    "combinations": NO_FLUSH,
    "crash-points": (
        'Path(directory, "log.new").open',
        'Path(directory, "log").unlink(True) or Path(directory, "log.new").open',
    ),
    "flush-fails": (EXIT, 'self.log = open(os.devnull, "wb")'),
    "disk-fills": IGNORES_ERRORS,
    "last-copy-fails": IGNORES_ERRORS,
    "partial-writes": IGNORES_ERRORS,
    "record-damaged": TRUSTS_EARLIER_NODES,
    "disk-erased": TRUSTS_EARLIER_NODES,
    "all-killed": ('set(read_log(Path(directory, "log")))', "set()"),
    "minority-destroyed": ("len(self.addresses) // 2 + 1", "1"),
    "nodes-replaced": ("self.append(missing)", "pass"),
}
"""For each scenario, a piece of the server's code and its replacement."""

YAML_SYSTEM = """
modes: [quorum]
ports: {server: 7000}
timeouts: {}
contract: {copies: 2, on_disk: true}
client: [python3, ./client.py]
start: [python3, ./server.py, "{directory}", "{address}", "{members}"]
"""

CLIENT_PROGRAM = """
import json, socket, sys, threading

def answer(request):
    response = {"id": request["id"], "outcome": "ok"}
    if request["f"] in ("add", "get"):
        try:
            with socket.create_connection((request["server"]["address"], 7000), 10) as connection:
                connection.sendall(f"{request['f']} {request['args'][-1]}\\n".encode())
                response["value"] = json.load(connection.makefile())
        except (OSError, ValueError) as error:
            response |= {"outcome": "info", "error": repr(error)}
    elif request["f"] not in ("hello", "form", "close"):
        response["outcome"] = "unsupported"
    with lock:
        print(json.dumps(response), flush=True)

lock = threading.Lock()
for line in sys.stdin:
    threading.Thread(target=answer, args=[json.loads(line)], daemon=True).start()
"""


@pytest.fixture(autouse=True)
def _in_a_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(shutil.copytree(DOCS / "examples/leaderless", tmp_path / "example"))


def edit(file: str, old: str, new: str) -> None:
    code = Path(file).read_text()
    assert code.count(old) == 1
    Path(file).write_text(code.replace(old, new))


def run(command: str, *, code: int = 0) -> str:
    argv = [sys.executable, "-m", "harness", *shlex.split(command)[1:]]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=1200, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def roles_in_reports(output: str) -> list[str]:
    """Return the passages of the output and of the saved reports that assume a primary or compare the nodes."""
    reports = [
        path.read_text() for name in ("report.html", "summary.md") for path in Path("runs").rglob(name)
    ]
    assert reports
    text = re.sub(r"<(script|style).*?</\1>|<[^>]*>", " ", "\n".join((output, *reports)), flags=re.DOTALL)
    return re.findall(r".{0,60}(?:primar|failover|replicas?\b|agree|caught up).{0,60}", text, re.IGNORECASE)


def test_every_scenario_has_a_known_bad_server() -> None:
    assert set(BUGS) == set(usual(WITHOUT_PRIMARY))


@pytest.mark.needs("machines")
def test_the_adapter_passes_its_check() -> None:
    run(CHECK)


@pytest.mark.needs("power cuts")
def test_a_yaml_system_passes_and_its_reports_mention_no_roles() -> None:
    Path("set.yaml").write_text(YAML_SYSTEM)
    Path("client.py").write_text(CLIENT_PROGRAM)
    output = run("acked verify --system ./set.yaml --scenario minority-destroyed --verbose")
    assert roles_in_reports(output) == []


@pytest.mark.long
@pytest.mark.needs("machines")
@pytest.mark.parametrize(("partial_reads", "code"), [(False, 1), (True, 0)])
def test_a_node_that_never_receives_what_it_has_missed_is_reported(partial_reads: bool, code: int) -> None:
    edit("server.py", 'list(set().union(*await self.ask_majority("peek")))', "list(self.elements)")
    edit("server.py", "self.append(missing)", "pass")
    contract = f"on_disk: true, partial_reads: {partial_reads}"
    Path("set.yaml").write_text(YAML_SYSTEM.replace("on_disk: true", contract))
    Path("client.py").write_text(CLIENT_PROGRAM)
    Path("gap.yaml").write_text(
        "name: gap\nsystem: ./set.yaml\nmode: quorum\ntime_limit_s: 3\nrecovery_s: 4\n"
        "faults: [{kill: {}, target: n3, at_s: 0.5, for_s: 1.5}]\n"
    )
    assert "the final reads through n3 lack" in run("acked run gap.yaml", code=code)


@pytest.mark.long
@pytest.mark.needs("disk faults")
def test_the_correct_server_passes_the_matrix() -> None:
    edit("system.py", "\n    def client(", STATUS)
    assert roles_in_reports(run(f"{VERIFY} --expect-no-loss --verbose --set combinations_s=60")) == []


@pytest.mark.needs("disk faults")
@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if name == "minority-destroyed" else pytest.mark.long) for name in BUGS],
)
def test_a_scenario_finds_its_bug(name: str) -> None:
    edit("system.py", "\n    def client(", STATUS)
    edit("server.py", *BUGS[name])
    output = run(f"{VERIFY} --scenario {name} --no-shrink --set recovery_s=8 --set combinations_s=40", code=1)
    findings = json.loads(Path("runs/latest/batch.json").read_text())["findings"]
    key = "disk-log/lost-in-replay" if name == "disk-log" else "forbidden-loss|copies/ack"
    assert any(re.search(key, json.dumps(finding)) for finding in findings)
    assert roles_in_reports(output) == []


@pytest.mark.long
@pytest.mark.needs("power cuts")
@pytest.mark.parametrize("tolerates_erasure", [True, False])
def test_an_acknowledgement_after_a_declared_timeout_is_found(tolerates_erasure: bool) -> None:
    (timeouts,) = re.findall(r"`(timeouts = .*?)`", PAGE)
    declarations = f"""    {timeouts}

    def contract(self):
        return super().contract().with_storage(tolerates_erasure={tolerates_erasure})

    async def start("""
    edit("system.py", "    async def start(", declarations)
    edit("server.py", 'raise ConnectionError("no majority answered")', "return responses")
    run(f"{VERIFY} --scenario minority-destroyed --no-shrink --set recovery_s=8", code=1)


@pytest.mark.long
@pytest.mark.needs("disk faults")
def test_a_server_may_refuse_writes_after_a_disk_error_until_it_restarts() -> None:
    edit("server.py", EXIT, 'self.log = open("/dev/full", "wb"); raise')
    run(f"{VERIFY} --scenario flush-fails")
