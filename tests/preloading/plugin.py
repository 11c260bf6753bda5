"""The pytest plugin with which `ci/test` starts `python -m pynori` from fork servers. They need Linux."""

import contextlib
import sys
from collections.abc import Generator

import pytest

from tests.preloading.popen import ForkServers, forking_from

# A fork would hide a missing or circular import, so the tests of the program itself start new interpreters.
TESTS_OF_THE_PROGRAM = ("tests/cli/", "tests/system/e2e/")


class Preloading:
    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self) -> Generator[None, object, object]:
        self._servers = ForkServers()
        with contextlib.closing(self._servers):
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        if item.nodeid.startswith(TESTS_OF_THE_PROGRAM):
            return (yield)
        with forking_from(self._servers):
            return (yield)


def pytest_configure(config: pytest.Config) -> None:
    if sys.platform == "linux":
        config.pluginmanager.register(Preloading())
