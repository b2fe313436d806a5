"""Acked accepts the sample configuration files of each server, wherever that server accepts them.

`ACKED_SAMPLE_SEED` selects the commented settings with which a server is started.
"""

import os
import random
import re
import tempfile
from itertools import islice
from pathlib import Path

import pytest

from harness.api import UsageError, sharing
from harness.features.advice import server_settings
from harness.scenario import scenario_file
from nodes.systems import releases
from tests.support.effort import size
from tests.support.sample_configurations import Server, switch_on

SEED = os.environ.get("ACKED_SAMPLE_SEED", "1")
EXCEPTIONS = "no line sets an option|makes a Redis Cluster"
POSTGRESQL_RELEASES = sorted(
    {path.name.partition("-")[2] for root in releases.roots() for path in root.glob("postgresql-*")}
)


def case(system, version, need, *marks):
    name = f"{system}-{version or 'debian'}"
    return pytest.param(Server(system, version), id=name, marks=(pytest.mark.needs(need), *marks))


pytestmark = [
    pytest.mark.needs("power cuts"),
    pytest.mark.parametrize(
        "server",
        [
            case("postgresql", "", "PostgreSQL"),
            case("mariadb", "", "mariadbd"),
            case("redis", "", "redis-server"),
            case("mysql", "8.4.2", "MySQL", pytest.mark.long),
            case("valkey", "9.1.0", "Valkey", pytest.mark.needs("redis-server"), pytest.mark.long),
            *(
                case("postgresql", version, "other users", pytest.mark.long)
                for version in POSTGRESQL_RELEASES
            ),
        ],
    ),
]


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("conf.d").mkdir()
    with sharing.share():  # so that the data directory is initialized only once
        yield


def read(server, text, **changes):
    """Return the scenario for a file, or None for an exception. Follows the advice to use other options."""
    Path("sample.conf").write_text(text)
    settings = {"version": server.version} if server.version else {}
    fields = {"name": "x", "system": server.system, "config": "sample.conf", "nodes": 1, "settings": settings}
    try:
        return scenario_file.parse(fields | changes, "--config")
    except UsageError as error:
        if re.search(EXCEPTIONS, str(error)):
            return None
        if not changes and (nodes := re.search(r"Add --nodes (\d+)", str(error))):
            return read(server, text, nodes=int(nodes[1]))
        if not changes and server.system == "mariadb" and "use --system galera" in str(error):
            return read(server, text, system="galera")
        raise


def starts(server, text):
    """Start one server under Acked and return True, or return False for an exception."""
    scenario = read(server, text)
    if scenario:
        assert server_settings.ask(scenario, None, Path(tempfile.mkdtemp(dir=Path.cwd()))).answers
    return scenario is not None


def all_settings(server):
    return [setting for sample in server.samples() for setting in server.settings(sample)]


def test_the_samples_start_as_they_are(server):
    texts = list(filter(server.accepts, (sample.read_text() for sample in server.samples())))
    started = sum(starts(server, text) for text in texts)
    print(f"{server}: {started} of {len(server.samples())} samples started")
    with_settings = [text for text in texts if re.search("^[a-z]", text, re.MULTILINE)]
    assert texts and started == len(with_settings)


def test_each_commented_setting_is_read(server):
    settings = all_settings(server)
    refusals = {}
    for setting in settings:
        text = switch_on(setting.sample, [setting])
        try:
            read(server, text)
        except UsageError as error:
            if server.accepts(text):
                refusals[setting.text] = str(error)
    print(f"{server}: {len(settings)} comments were read")
    assert settings and not refusals
    assert server.accepts(settings[0].sample.read_text()), (
        "a server that rejects everything permits any refusal"
    )


@pytest.mark.long
def test_a_seeded_sample_of_the_commented_settings_starts(server):
    settings = all_settings(server)
    random.Random(SEED).shuffle(settings)
    texts = filter(server.accepts, (switch_on(setting.sample, [setting]) for setting in settings))
    wanted = size(1, 30)
    started = list(islice((text for text in texts if starts(server, text)), wanted))
    print(f"{server}: {len(started)} settings started with the seed {SEED}")
    assert len(started) == wanted


@pytest.mark.long
def test_all_commented_settings_start_together(server):
    count = 0
    for sample in server.samples():
        accepted = server.accepted(server.settings(sample))
        supported = [setting for setting in accepted if read(server, switch_on(sample, [setting]))]
        if supported and starts(server, switch_on(sample, supported)):
            count += len(supported)
    print(f"{server}: {count} settings started together")
    assert count
