"""The memory budget of a process reaches each part of the engine that holds memory."""

import pytest

from pynori.config import Settings
from pynori.limits import MIB
from pynori.server.process import memory


@pytest.mark.parametrize(("budget_mb", "sizes_mb"), [(800, [400, 100, 8]), (4000, [2000, 500, 16])])
def test_the_budget_limits_pages_hints_and_free_heaps(monkeypatch, budget_mb, sizes_mb):
    """The real functions would hold for all later tests of this process; tests/core shows what they do."""
    given = {"set_page_budget": [], "limit_hints": [], "limit_free_heaps": []}
    for name, sizes in given.items():
        monkeypatch.setattr(memory, name, sizes.append)
    memory.MemoryBudget(Settings(memory_budget_megabytes=budget_mb))
    assert list(given.values()) == [[each * MIB] for each in sizes_mb]
