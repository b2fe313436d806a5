"""Runs the real lifecycle on the fake store."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from harness.api.contract import Mode
from harness.api.machine import ClusterConfig
from harness.api.progress import ProgressHooks
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run import lifecycle
from harness.run.context import RunContext
from harness.run.interrupts import Interrupts
from harness.scenario.scenario import Scenario
from harness.scenario.timed_faults import TimedFault
from tests.support.fakes.store import Appends, FakeCluster, FakeSystem, KillFault
from tests.support.own_signals import received_by

KILL = TimedFault(fault="kill", target="n2", at_s=0.05, for_s=0.05)


class FakeRun:
    """One run of the lifecycle on fakes; change the parts, then `execute`."""

    def __init__(self, directory: Path, *faults: TimedFault, **changes: Any) -> None:
        self.directory = directory
        plan = {
            "name": "play",
            "mode": Mode.SYNC,
            "clients": 3,
            "rate": 200.0,
            "time_limit_s": 0.2,
            "ready_s": 1.0,
            "recovery_s": 1.0,
            "faults": faults,
        }
        self.scenario = Scenario(**(plan | changes))
        self.system = FakeSystem()
        self.workload = Appends()
        self.faults = [KillFault() for _ in self.scenario.injections]
        self.clusters: list[FakeCluster] = []
        self.hooks = ProgressHooks()
        self.prepare: Callable[[FakeCluster], None] = lambda cluster: None
        self.beside: Callable[[asyncio.Task[RunResult]], Any] | None = None

    @property
    def cluster(self) -> FakeCluster:
        (cluster,) = self.clusters
        return cluster

    def execute(self) -> RunResult:
        def machines(config: ClusterConfig) -> FakeCluster:
            cluster = FakeCluster(config)
            self.prepare(cluster)
            self.clusters.append(cluster)
            return cluster

        async def main() -> RunResult:
            interrupts = Interrupts()
            with received_by(interrupts.notice):
                return await within_a_minute(interrupts)

        async def within_a_minute(interrupts: Interrupts) -> RunResult:
            async with asyncio.timeout(60):
                recording = Recording(self.directory, self.scenario, self.system, self.workload)
                context = RunContext(recording, machines, self.faults, interrupts, self.hooks)
                run = asyncio.create_task(lifecycle.execute(context))
                if self.beside is not None:
                    await self.beside(run)
                return await run

        return asyncio.run(main())

    def kept(self) -> RunResult:
        return msgspec.json.decode((self.directory / "results.json").read_bytes(), type=RunResult)

    def found(self, result: RunResult) -> str:
        return "\n".join(finding.title for check in result.checks for finding in check.findings)
