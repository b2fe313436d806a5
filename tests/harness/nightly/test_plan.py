import subprocess
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from harness.api.backend import Backend
from harness.api.contract import Mode
from harness.api.planning import DefaultMatrix
from harness.batch.record import known_findings
from harness.batch.record.test_case import Kind
from harness.errors import UsageError
from harness.features.fuzzing import target
from harness.nightly.plan_file import load_plan
from harness.scenario import scenario_file
from harness.scenario.builtin import examples, matrix, timeouts
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS, usual
from harness.verify.verification import Verification

IN_ONE_MODE = [name for name in usual(FAULT_SCENARIOS) if name != "latency"]
PLAN_FIELDS = {"scenarios": "fault_scenarios", "faults": "faults"}


@pytest.fixture
def load(tmp_path):
    def load(entry="", top="budget: 1h"):
        (tmp_path / "s.yaml").write_text("name: s\nmode: async\n")
        (tmp_path / "plan.yaml").write_text(f"{top}\nmatrix:\n- {{scenarios: s*.yaml, {entry}}}\n")
        return load_plan(tmp_path / "plan.yaml")

    return load


def test_the_matrix_has_every_combination_that_is_not_excluded(load):
    plan = load(
        "systems: [reference, redis], modes: [async, hybrid], backend: [sim, local], set: {workload.rate: 7},"
        "exclude: ['*.redis.*.sim', '*.hybrid.local']"
    )
    assert [each.name for each in plan.test_cases] == [
        "s.reference.async.sim", "s.reference.async.local", "s.reference.hybrid.sim", "s.redis.async.local",
    ]  # fmt: skip
    assert {each.scenario.rate for each in plan.test_cases} == {7}


@pytest.mark.parametrize(
    ("key", "names", "one"),
    [
        ("faults", ("partition", "power-cut:all"), "power-cut-all"),
        ("scenarios", ("none", "primary-isolated"), "primary-isolated"),
    ],
)
def test_faults_and_fault_scenarios_give_the_test_cases_of_the_matrix_in_every_mode(load, key, names, one):
    plan = load(
        f"}}\n- {{{key}: [{', '.join(names)}], backend: sim, set: {{time_limit_s: 12, nodes: 5}}, rotate: true"
    )
    own, *test_cases = plan.test_cases
    same = matrix.Plan(**{PLAN_FIELDS[key]: names}, backends=("sim",), time_limit_s=12, nodes=5)
    assert {
        f"{each.scenario.mode}-{each.scenario.name}": replace(each.scenario, name="") for each in test_cases
    } == {each.name: replace(each.scenario, name="") for each in Verification(same).runs}
    assert f"{one}.reference.hybrid.sim" in [each.name for each in test_cases]
    assert (own.test_case.rotation, {each.test_case.rotation for each in test_cases}) == (None, {2})


@pytest.mark.parametrize(("changes", "in_matrix"), [("{}", True), ("{name: renamed}", False)])
def test_a_renamed_fault_scenario_is_not_looked_up_among_the_built_in_ones(load, changes, in_matrix):
    entry = f"}}\n- {{scenarios: primary-restarts, modes: sync, backend: sim, set: {changes}"
    assert load(entry).test_cases[1].test_case.kind.in_matrix is in_matrix


@pytest.mark.parametrize(("key", "name"), [("scenarios", "primary-destroyed"), ("faults", "power-cut:all")])
def test_slow_machines_set_the_pace_of_a_nightly_run_as_they_do_in_the_matrix(load, monkeypatch, key, name):
    slow = DefaultMatrix(time_limit_s=12, least_timeout_s=11, rate=60)
    monkeypatch.setattr(Backend, "default_matrix", lambda _: slow)
    entry = f"}}\n- {{{key}: '{name}', modes: sync"
    scenario = load(entry).test_cases[1].scenario
    same, _ = matrix.fit_to_backends(matrix.Plan(**{PLAN_FIELDS[key]: (name,)}, modes=(scenario.mode,)))
    assert scenario == replace(Verification(same).runs[0].scenario, name=scenario.name)
    assert (timeouts.longest_s(scenario) >= 11) is (key == "scenarios")
    assert load(entry + ", set: {workload.rate: 7}").test_cases[1].scenario.rate == 7


def test_matrix_stands_for_every_fault_scenario_in_every_mode(load):
    _, *test_cases, store = load("}\n- {scenarios: matrix, modes: [async, sync]").test_cases
    assert store.test_case.kind is Kind.KNOWN_BAD
    assert [planned.name for planned in test_cases] == [
        f"{name}.reference.{mode}.local" for name in usual(FAULT_SCENARIOS) for mode in ("async", "sync")
    ]
    assert not any(planned.test_case.is_named for planned in test_cases)


def test_a_scenario_or_a_fault_that_the_plan_names_is_required(load):
    entries = (
        "}\n- {scenarios: [matrix, crash-points, latency], modes: sync}\n- {faults: kill:all, modes: sync"
    )
    _, *test_cases = load(entries).test_cases
    required = [planned.test_case.scenario_id.title for planned in test_cases if planned.test_case.is_named]
    assert required == ["latency", "crash-points", "kill-all"]


def test_all_adds_the_examples_that_were_written_for_the_system_and_the_mode(load):
    _, *test_cases, _, _ = load("}\n- {scenarios: all, modes: async, systems: [reference, redis]").test_cases
    in_mode = {file.stem for file in examples.files() if scenario_file.load(file).mode == "async"}
    assert in_mode
    for system, expected in (("reference", in_mode), ("redis", set())):
        names = {each.test_case.scenario for each in test_cases if each.test_case.system == system}
        assert names == {*IN_ONE_MODE, *expected}


def test_in_one_entry_a_fault_scenario_runs_in_every_mode_and_a_file_in_its_own(load):
    _, *test_cases = load("}\n- {scenarios: [none, 01-async-restart], backend: sim").test_cases
    assert [each.name for each in test_cases] == [
        *(f"none.reference.{mode}.sim" for mode in Mode),
        "01-async-restart.reference.async.sim",
    ]


def test_a_fault_scenario_that_a_system_adds_gets_test_cases_for_that_system_only(load):
    _, *test_cases, _, _ = load("}\n- {scenarios: matrix, modes: async, systems: [redis, mariadb]").test_cases
    own = [each.test_case.system for each in test_cases if each.test_case.scenario == "late-replicas-restart"]
    assert own == ["mariadb"]
    assert len(test_cases) == 2 * len(IN_ONE_MODE) + 2


def test_the_test_cases_of_fault_scenarios_follow_set_systems_and_exclude(load):
    _, automatic, manual = load(
        "}\n- {scenarios: [none, primary-destroyed], set: {mode: sync, workload.rate: 7}, exclude: 'none.*',"
        "systems: [reference, {name: manual, settings: {failover: manual}}]"
    ).test_cases
    assert (manual.name, manual.scenario.rate) == ("primary-destroyed.manual.sync.local", 7)
    assert [each.scenario.injections[-1].fault for each in (automatic, manual)] == ["disk-loss", "promote"]


def test_each_seed_of_a_generated_test_case_generates_its_own_faults_within_the_entry(load):
    _, test_case = load(
        "}\n- {generated: [pause], modes: sync, backend: sim, set: {nodes: 5, workload.rate: 7}"
    ).test_cases
    generated = [test_case.run_of(seed).scenario for seed in range(5)]
    assert (test_case.name, test_case.test_case.kind) == ("generated.reference.sync.sim", Kind.GENERATED)
    assert {(each.mode, each.nodes, each.rate) for each in generated} == {("sync", 5, 7)}
    assert {step.fault for each in generated for step in each.injections} - {"promote"} == {"pause"}
    assert len({str((each.steps, each.faults)) for each in generated}) == 5
    assert test_case.run_of(3).scenario == generated[3]


def test_a_fault_that_the_machines_lack_is_refused_and_not_replaced_by_others(load, monkeypatch):
    def lack_all(_, subjects):
        return {name: SimpleNamespace(works=not name) for name in subjects}

    monkeypatch.setattr(target, "on_backend", lack_all)
    with pytest.raises(
        UsageError, match="power-cut: the local backend cannot inject this fault on this host"
    ):
        load("}\n- {generated: power-cut").fit_to_host()


@pytest.mark.parametrize("change", ["steps: [{sleep: 1}]", "faults: [{kill: {}, at_s: 1}]"])
def test_a_plan_cannot_replace_the_steps_of_a_fault_scenario(load, change):
    with pytest.raises(UsageError, match="primary-destroyed has its own steps"):
        load(f"}}\n- {{scenarios: primary-destroyed, modes: sync, set: {{{change}}}")


def test_a_pattern_gives_a_test_case_for_each_planted_bug(load):
    _, *test_cases = load("}\n- {bugs: 'ack-before-*-flush', backend: sim").test_cases
    assert {"ack-before-local-flush", "ack-before-replica-flush"} <= {
        each.test_case.scenario for each in test_cases
    }
    assert all(
        each.test_case.kind is Kind.PLANTED_BUG
        and each.run_of(9).scenario.settings["bug"] == each.test_case.scenario
        for each in test_cases
    )


@pytest.mark.needs("git")
def test_a_test_case_keeps_its_name_with_a_planted_bug_and_records_the_commit(load, tmp_path):
    def git(*args):
        argv = ["git", "-c", "user.name=a", "-c", "user.email=a@example.org", *args]
        return subprocess.check_output(argv, cwd=tmp_path, text=True)

    (plain,) = load().test_cases
    for args in (["init", "-q"], ["add", "."], ["commit", "-m", "first"]):
        git(*args)
    (planted,) = load("systems: {settings: {bug: promote-the-shortest-log}, source: .}").test_cases
    assert planted.test_case == plain.test_case
    assert planted.scenario.settings == {"bug": "promote-the-shortest-log"}
    assert planted.commit.startswith(git("rev-parse", "HEAD")[:12] + "-dirty")
    (edited,) = load("systems: {source: .}").test_cases
    assert edited.commit != planted.commit


@pytest.mark.parametrize(
    ("entry", "top", "message"),
    [
        ("", "budget: 30", "plan.yaml:1:9: budget: '30' needs a number and a unit"),
        ("", "budget: 0s", "allowed: more than 0"),
        ("", "jobs: 2", "budget: missing"),
        ("", "budget: 1h\nkeep: 5G", "keep: '5G' is not a mapping; allowed fields: size"),
        ("", "budget: 1h\nknown: absent.yaml", "absent.yaml: cannot be read"),
        ("backends: sim", "budget: 1h", "did you mean 'backend'"),
        (
            "modes: snyc, backend: [sim, local]",
            "budget: 1h",
            r"plan.yaml:3:\d+: mode: .*did you mean 'sync'",
        ),
        (
            "systems: {settings: {bug: x}}",
            "budget: 1h",
            r"plan.yaml:3:.*\(in the test case s.reference.async.local",
        ),
        ("systems: [reference, {settings: {k: 1}}]", "budget: 1h", "two test cases are called"),
        ("systems: {source: absent}", "budget: 1h", "finds no commit"),
        ("seeds: {fixed: [], new: 0}", "budget: 1h", "selects no seeds"),
        ("faults: kill", "budget: 1h", "cannot have both `scenarios` and `faults`"),
        ("}\n- {faults: kill:x", "budget: 1h", "plan.yaml:4:.*unknown variant of kill; allowed: primary"),
        ("}\n- {faults: kil", "budget: 1h", "plan.yaml:4:.*did you mean 'kill'"),
        ("}\n- {faults: kill, set: {nodes: x}", "budget: 1h", "plan.yaml:4:.*nodes"),
        (
            "}\n- {faults: primary-destroyed",
            "budget: 1h",
            "plan.yaml:4:.*a fault scenario, not a single fault",
        ),
        ("}\n- {scenarios: primary-destroyd", "budget: 1h", "plan.yaml:4:.*did you mean 'primary-destroyed'"),
        (
            "}\n- {scenarios: replica-lags, modes: async, set: {nodes: 2}",
            "budget: 1h",
            "plan.yaml:4:.*scenarios: replica-lags cannot run: it needs 3 nodes",
        ),
        (
            "generated: all",
            "budget: 1h",
            "plan.yaml:3:.*matrix.0.generated: an entry cannot have both `scenarios` and `generated`",
        ),
        (
            "}\n- {generated: [kill, kil]",
            "budget: 1h",
            "plan.yaml:4:.*matrix.1.generated.1: .*did you mean 'kill'",
        ),
        (
            "}\n- {generated: true, modes: [sync, async]",
            "budget: 1h",
            "plan.yaml:4:.*matrix.1.generated.*allowed",
        ),
        (
            "}\n- {generated: []",
            "budget: 1h",
            "plan.yaml:4:.*name `scenarios`, `faults`, `generated` or `bugs`",
        ),
        (
            "}\n- {generated: all, set: {seed: 3}",
            "budget: 1h",
            "plan.yaml:4:.*generated: .*the fuzzer sets this field",
        ),
        ("}\n- {generated: all, set: {nodes: x}", "budget: 1h", "plan.yaml:4:.*nodes"),
        ("}\n- {generated: all, systems: redis, backend: sim", "budget: 1h", "plan.yaml:4:.*redis"),
        (
            "}\n- {bugs: 'no-such-*', backend: [sim, local]",
            "budget: 1h",
            "plan.yaml:4:.*matrix.1.bugs: .*no-such",
        ),
        ("}\n- {bugs: [[a]]", "budget: 1h", "plan.yaml:4:.*matrix.1.bugs.0: "),
        (
            "}\n- {bugs: ack-before-local-flush, systems: redis, modes: async",
            "budget: 1h",
            "bugs: .*redis has no planted",
        ),
        ("}\n- {faults: kill, systems: etcd, backend: sim", "budget: 1h", "plan.yaml:4:.*etcd cannot run on"),
        ("systems: redis, backend: external", "budget: 1h", "redis cannot run on the backend external"),
        ("}\n- {faults: kill, systems: etcd, modes: async", "budget: 1h", "etcd has no mode async"),
        ("exclude: '*'", "budget: 1h", "matrix: has no test case"),
        ("}\n- {scenarios: absent.yaml", "budget: 1h", "plan.yaml:4:.* matches no file"),
    ],
)
def test_an_invalid_plan_is_refused_in_one_line(load, entry, top, message):
    with pytest.raises(UsageError, match=message) as caught:
        load(entry, top)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize("suite", ["scenarios: [none]", "faults: [power-cut:all]", "generated: [kill]"])
def test_each_system_runs_in_the_modes_that_it_supports(load, suite):
    modes = {}
    for test_case in load(f"}}\n- {{{suite}, systems: [etcd, galera, redis]").test_cases[1:]:
        own = test_case.fuzz_target.modes if test_case.fuzz_target else [test_case.scenario.mode]
        modes.setdefault(test_case.scenario.system, set()).update(own)
    assert modes == {
        "etcd": {"quorum"},
        "galera": {"semi_sync_memory"},
        "redis": {"async", "semi_sync_memory"},
    }


@pytest.mark.slow
def test_a_scenario_that_the_system_cannot_run_is_an_error_only_if_the_plan_names_it(load):
    test_cases = load("}\n- {scenarios: matrix, systems: zookeeper").test_cases
    assert [case.scenario.name for case in test_cases if case.scenario.does_not_apply] == ["disk-erased"]
    unsupported = [case.scenario.name for case in test_cases if case.run_of(1).unsupported]
    assert unsupported == ["switchover", "backup-restored", "member-replaced"]
    with pytest.raises(UsageError, match="switchover cannot run"):
        load("}\n- {scenarios: switchover, systems: zookeeper")


def test_a_known_finding_needs_an_issue_and_a_reason(tmp_path):
    path = tmp_path / "known.yaml"
    path.write_text("known:\n- {finding: lost, issue: 12}\n")
    with pytest.raises(UsageError, match=r"known.yaml:2:3: known.0.reason: missing"):
        known_findings.load(path)
    path.write_text("known:\n- {finding: lost, issue: 12, reason: why, test_cases: a*}\n")
    assert known_findings.load(path) == (
        known_findings.KnownFinding(finding="lost", issue="#12", reason="why", test_cases=("a*",)),
    )


def test_a_wildcard_in_a_key_is_refused_because_it_would_match_nothing(tmp_path):
    (path := tmp_path / "known.yaml").write_text("known: [{finding: lost/*, issue: 12, reason: why}]")
    with pytest.raises(UsageError, match=r"known.0.finding: 'lost/\*' has a wildcard"):
        known_findings.load(path)


def test_the_time_limit_of_a_run_includes_its_crash_points(load):
    loaded = load()
    scenario = loaded.test_cases[0].scenario
    assert loaded.limit_s(replace(scenario, crash_points_s=3000)) == loaded.limit_s(scenario) + 3000


@pytest.mark.parametrize("fields", ["{compose: {files: [compose.yaml]}}", "{compose.files: compose.yaml}"])
def test_a_deployment_gets_the_scenarios_of_verify(tmp_path, fields):
    def selected(name):
        path = tmp_path / "plan.yaml"
        path.write_text(f"budget: 1h\nmatrix:\n- {{scenarios: [{name}], set: {fields}}}\n")
        return [planned.test_case.scenario for planned in load_plan(path).test_cases]

    offered = matrix.scenario_ids(matrix.Plan(system="compose"))
    *in_matrix, known_bad = selected("matrix")
    assert in_matrix == [each.name for each in offered if each.name != "latency"]  # it has one mode
    assert known_bad == "known-bad-early-power-cut"
    assert selected("containers-recreated") == ["containers-recreated"]
