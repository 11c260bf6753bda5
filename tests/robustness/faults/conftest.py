"""Compiles fault_shim.c once for all fault tests. Preloaded into a process, it makes disk calls or allocations fail."""

from pathlib import Path

import pytest

from tests.robustness.faults.tools import build_shim


@pytest.fixture(scope="session")
def shim(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_shim(tmp_path_factory.mktemp("shim"))
