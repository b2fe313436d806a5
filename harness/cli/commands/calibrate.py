"""Reproduce the documented losses of real databases.

A CASE is a row number of the track record, a system, a name or a pattern; the default is all cases. --system keeps
only the cases of that system. The exit code is 0 if every case came out as documented, and 1 if a case did not.
"""

import click

from harness import plugins
from harness.batch.host_checks import require_host
from harness.cli import batch_options, batches, options
from harness.cli.batch_options import BatchOptions
from harness.cli.batches import SuiteDefaults
from harness.cli.display import say
from harness.errors import UsageError
from harness.verdict import exit_code
from harness.verify import calibration
from harness.verify.track_record import Calibration


@click.command(help=__doc__)
@click.argument("wanted", metavar="[CASE]...", nargs=-1)
@click.option("--short", is_flag=True, help="Only the cases that CI runs.")
@click.option("--install", is_flag=True, help="First fetch the exact releases that the cases need.")
@options.third_party
@click.option("--soak", type=options.SECONDS, metavar="S", help="Run each safe configuration for this long.")
@options.repeat
@options.exit_codes
@batch_options.add()
def command(
    *,
    batch: BatchOptions,
    wanted: tuple[str, ...],
    short: bool,
    install: bool,
    third_party: bool,
    soak: float | None,
    repeat: int,
) -> int:
    if batch.resume and options.bisecting():
        raise UsageError("--resume would give every commit of a bisection the first commit's verdict")
    if third_party and not install:
        raise UsageError("--third-party needs --install")
    cases = calibration.cases(
        wanted, short=short, soak_s=soak, changes=batch._replace(system=None).all_changes()
    )
    if batch.system:
        cases = tuple(case for case in cases if case.scenario and case.scenario.system == batch.system)
        if not cases:
            raise UsageError(f"--system {batch.system}: none of these cases has that system")
    suite = Calibration(cases, repeat=repeat)
    if install:
        require_host((each.machines for each in suite.scenarios), batch.results)
        pins = {
            (each.system, version) for each in suite.scenarios if (version := each.settings.get("version"))
        }
        for system, version in sorted(pins):
            installed = plugins.import_builtin("install")(system, version, third_party=third_party)
            say(installed, err=batch.as_json)
    result = batches.run_and_report(suite, batch, SuiteDefaults("calibrate", 0, cases))
    if options.bisecting():
        return exit_code(suite.verdict_of_systems(), interrupted=result.interrupted)
    return batches.exit_code_of(result, batch)
