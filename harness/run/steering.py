"""Lets another process, such as the pytest plugin, inject and heal faults while the clients are running.

The other process sends one request at a time over a packet socket, and closes the socket to end the run. A
simulation does not advance between requests, so the same requests always produce the same run.
"""

import asyncio
import contextlib
import dataclasses
import socket
from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from harness import files
from harness.api import NodeStatus
from harness.api.injection import Injection
from harness.api.steps import FaultStep
from harness.record.run_directory import SCENARIO_FILE
from harness.run import capabilities, status
from harness.run.clients import ClientRunner
from harness.run.context import RunContext
from harness.run.nemesis import FaultSchedule
from harness.scenario import assembly, scenario_file
from harness.tasks import cancel_and_wait

PACKET_BYTES: Final = 1 << 17

FIRST_WRITE_S: Final = 10.0
"""Requests are not served until a client's write has been acknowledged, or until this time has passed."""

SHORTEST_S: Final = 0.001
"""The resolution of the times in the saved scenario."""


class InjectRequest(Struct, frozen=True, tag=True):
    """Inject a fault now."""

    step: FaultStep


class HealRequest(Struct, frozen=True, tag=True):
    """Heal the injection with this id."""

    injection: int


class WaitRequest(Struct, frozen=True, tag=True):
    """Let the clients run for this many seconds."""

    seconds: float


class StatusRequest(Struct, frozen=True, tag=True):
    """Ask all nodes for their status."""


SteeringRequest = InjectRequest | HealRequest | WaitRequest | StatusRequest


class SteeringReply(Struct, frozen=True, kw_only=True):
    """The result of a request. If a fault is not supported, `lacking` gives the reason."""

    injection: Injection | None = None
    statuses: Mapping[str, NodeStatus] = {}
    lacking: str | None = None


class Steering:
    """Serves the requests of one run. `schedule` is a template that is copied for each requested fault."""

    def __init__(self, run: RunContext, schedule: FaultSchedule) -> None:
        self._run = run
        self._schedule = schedule
        self._started_ns = run.clock.now_ns()
        self._steps: list[FaultStep] = []
        self._schedules: list[FaultSchedule] = []

    async def steer(self, runner: ClientRunner, channel: socket.socket) -> None:
        """Run the clients until the socket closes. Then save the injected faults as a scenario file."""
        serving = asyncio.create_task(self._serve(channel))
        serving.add_done_callback(lambda _: runner.stop())
        try:
            await runner.run()
        finally:
            if error := await cancel_and_wait(serving):
                raise error

    async def _serve(self, channel: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        simulated = self._run.simulated
        channel.setblocking(simulated)
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FIRST_WRITE_S):
                    await self._run.writing.wait()
            with contextlib.suppress(ConnectionError):  # the other process left without reading its reply
                while packet := (
                    channel.recv(PACKET_BYTES) if simulated else await loop.sock_recv(channel, PACKET_BYTES)
                ):
                    reply = await self._perform(msgspec.json.decode(packet, type=SteeringRequest))
                    channel.send(msgspec.json.encode(reply))
        finally:
            self._save()

    async def _perform(self, request: SteeringRequest) -> SteeringReply:
        match request:
            case InjectRequest(step):
                return await self._inject(replace(step, at_s=self._since_s(self._started_ns)))
            case HealRequest(id_):
                injection = self._run.injections.injections[id_]
                lasted_s = self._steps[id_].for_s or self._since_s(injection.injected_ns or injection.from_ns)
                self._steps[id_] = replace(self._steps[id_], for_s=lasted_s)
                await self._schedules[id_].heal_all()
                return SteeringReply(injection=self._run.injections.injections[id_])
            case WaitRequest(seconds):
                await asyncio.sleep(seconds)
                return SteeringReply()
            case StatusRequest():
                return SteeringReply(statuses=await status.ask(self._run.system, self._run.nodes))

    async def _inject(self, step: FaultStep) -> SteeringReply:
        run = self._run
        id_ = len(self._steps)
        plan = [(step, assembly.fault(step, run.system))]
        if lacking := capabilities.lacking(plan, cluster=run.cluster, system=run.system):
            return SteeringReply(lacking=lacking)
        schedule = dataclasses.replace(self._schedule, plan=plan, first_id=id_)
        run.schedules.append(schedule)
        self._steps.append(step)
        self._schedules.append(schedule)
        schedule.start(self._started_ns)
        await schedule.wait_for_faults(due_by_s=float("inf"))
        return SteeringReply(injection=run.injections.injections[id_])

    def _save(self) -> None:
        run = self._run
        limit_s = round(self._since_s(self._started_ns) + 2 * SHORTEST_S, 3)  # with a margin for rounding
        scenario = replace(run.scenario, faults=tuple(self._steps), time_limit_s=limit_s)
        run.scenario = run.recording.scenario = scenario
        files.write_json(run.directory / SCENARIO_FILE, scenario)
        files.write(run.directory / "scenario.yaml", scenario_file.dump(scenario).encode())

    def _since_s(self, at_ns: int) -> float:
        return max(SHORTEST_S, round((self._run.clock.now_ns() - at_ns) / 1e9, 3))
