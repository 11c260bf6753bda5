"""One server for the tests of CDC sinks, with a new database and a new source for each."""

import pytest

from pynori import limits
from pynori.testing.server import LocalServer
from tests.cdc.sinks import Target
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def server():
    with LocalServer() as started:
        yield started


@pytest.fixture
def target(server, postgresql, monkeypatch):
    """Each test also shows that the slot goes with its database."""
    for name in ("CDC_CHECK_PERIOD_MS", "CDC_IDLE_CONFIRM_PERIOD_MS", "CDC_REPORT_PERIOD_MS"):
        monkeypatch.setattr(limits, name, 200)
    monkeypatch.setattr(limits, "TASK_RETRY_MS_MAX", 1_000)
    with server.database() as name:
        yield (made := Target(server.url, name, postgresql))
    wait_until(lambda: not made.slots())
