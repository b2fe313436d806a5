"""Starts Acked so that it plans and concludes a batch, but checks no host, creates no machine and makes no run.

The planned scenarios are written to `scenarios.json`. This is the only file of the comparison that knows names
inside the commands. If one of them is renamed, it must support both names for as long as older commits matter.
"""

from pathlib import Path
from unittest import mock

import msgspec

from harness.__main__ import main
from harness.cli import batches, common
from harness.cli.commands import nightly

work = batches.work


def save_scenarios(scenarios, *_):
    Path("scenarios.json").write_bytes(msgspec.json.encode(list(scenarios)))


def work_without_runs(suite, *arguments):
    with mock.patch.object(type(suite), "next", return_value=None):
        return work(suite, *arguments)


with (
    mock.patch.multiple(batches, check=save_scenarios, work=work_without_runs),
    mock.patch.object(common, "provision"),
    mock.patch.object(nightly.NightlyPlan, "fit_to_host", lambda plan: plan),
):
    main()
