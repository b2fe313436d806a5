"""Gives the tests the Compose program that `.ci/host compose` has installed."""

import os

import pytest

from tests.support.compose import CACHE


@pytest.fixture(autouse=True)
def _compose_on_the_path(monkeypatch, tmp_path) -> None:
    monkeypatch.setenv("PATH", f"{CACHE / 'compose/bin'}:{os.environ['PATH']}:/usr/sbin")
    monkeypatch.setenv("DOCKER_HOST", "unix:///dev/null")  # no test may use the developer's own engine
    monkeypatch.chdir(tmp_path)
