"""A run's folder as one object, which the run hands to the judge and then to the report."""

import contextlib
import shlex
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path

from harness.api.episode import Episode
from harness.api.observer import StatusSample
from harness.api.system import System
from harness.api.workload import Workload
from harness.errors import DamagedError, SettingError, UsageError
from harness.history import json_lines
from harness.history.history import History
from harness.history.reading.read import read_recorded
from harness.masking import Mask
from harness.record import episode_log, node_reports, run_state
from harness.record.run_folder import EPISODES_FILE, HISTORY_FILE, SCENARIO_FILE, STATUS_FILE
from harness.record.run_state import RunState
from harness.scenario import assembly
from harness.scenario.scenario import FaultStep, Scenario, files_named


class Recording:
    """The folder of one run. Each part is loaded or built on first use, and then cached.

    A caller that already has the scenario, the system or the workload passes it in. Reading a part raises
    DamagedError if its file is damaged. Building a part raises UsageError or PluginError if that fails.
    """

    def __init__(
        self,
        folder: Path,
        scenario: Scenario | None = None,
        system: System | None = None,
        workload: Workload | None = None,
    ) -> None:
        self.folder = folder
        if scenario is not None:
            self.scenario = scenario
        if system is not None:
            self.system = system
        if workload is not None:
            self.workload = workload

    @cached_property
    def scenario(self) -> Scenario:
        """The scenario. Raises UsageError if the folder has none."""
        path = self.folder / SCENARIO_FILE
        if not path.exists():
            raise UsageError(f"{self.folder}: not the folder of a run: there is no {SCENARIO_FILE} in it")
        return json_lines.read_record(path, Scenario)

    @cached_property
    def mask(self) -> Mask:
        """Masks secrets, including those of the scenario if the folder has a readable one."""
        try:
            return Mask(self.scenario)
        except (UsageError, DamagedError):
            return Mask()

    @cached_property
    def system(self) -> System:
        """The system under test."""
        with self.blaming_scenario():
            return assembly.system(self.scenario)

    @cached_property
    def workload(self) -> Workload:
        """The workload of the clients."""
        with self.blaming_scenario():
            return assembly.workload(self.scenario)

    @cached_property
    def state(self) -> RunState | None:
        """How far the run got. None if the harness was killed before it could save the state."""
        return run_state.read(self.folder)

    @property
    def has_history(self) -> bool:
        """Whether the run began. If it did not, there are no history, episodes or reports."""
        return (self.folder / HISTORY_FILE).exists()

    @cached_property
    def history(self) -> History:
        """The operations of all clients."""
        return read_recorded(self.folder / HISTORY_FILE)

    @property
    def steps(self) -> list[FaultStep]:
        """The steps that the machines did not leave out, by the id of their episodes."""
        left_out = self.state.left_out if self.state else {}
        return [step for number, step in enumerate(self.scenario.faults) if number not in left_out]

    @cached_property
    def episodes(self) -> tuple[Episode, ...]:
        """The fault episodes, ordered by id."""
        return episode_log.read(self.folder / EPISODES_FILE)

    @cached_property
    def reports(self) -> node_reports.Reported:
        """The events that the nodes reported. The secrets in their reasons are masked."""
        origin = self.history.origin
        assert origin is not None, "a history file has its origin in its header"
        reported = node_reports.read(
            self.folder, assembly.node_names(self.scenario.nodes), self.system, origin
        )
        events = (self.mask.record(each) if hasattr(each, "reason") else each for each in reported.events)
        return reported._replace(events=tuple(events))

    @cached_property
    def statuses(self) -> tuple[StatusSample, ...]:
        """The samples of the nodes' status, in the order of time. Most simulated runs have none."""
        path = self.folder / STATUS_FILE
        return tuple(sample for _, sample in json_lines.read(path, StatusSample)) if path.exists() else ()

    def refuse_code(self) -> None:
        """Raise UsageError if judging the run would execute files that the folder names."""
        checkers = (name for name in self.state.installed if ".py" in name) if self.state else ()
        if files := (*files_named(self.scenario), *checkers):
            raise UsageError(f"{self.folder}: names code that runs only with --trust: {', '.join(files)}")

    @contextlib.contextmanager
    def blaming_scenario(self) -> Iterator[None]:
        """Turn a SettingError into a UsageError that names the scenario's file."""
        try:
            yield
        except SettingError as error:
            raise UsageError(f"{self.folder / SCENARIO_FILE}: {error.field}: {error}") from error


def check_command(folder: Path, scenario: Scenario | None) -> str:
    """Return the command that judges a recorded run again."""
    trust = " --trust" if scenario and files_named(scenario) else ""
    return f"acked check {shlex.quote(str(folder))}{trust}"
