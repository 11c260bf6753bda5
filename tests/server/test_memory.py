"""The memory budget of a process reaches each part of the engine that holds memory."""

from pynori.config import Settings
from pynori.limits import MEMORY_HEAP_KEPT_SIZE_BYTES, MIB
from pynori.server import memory


def test_the_budget_limits_pages_hints_and_free_heaps(monkeypatch):
    """The real functions would hold for all later tests of this process; tests/core shows what they do."""
    given = {"set_page_budget": [], "limit_hints": [], "limit_free_heaps": []}
    for name, sizes in given.items():
        monkeypatch.setattr(memory, name, sizes.append)
    memory.MemoryBudget(Settings(memory_budget_megabytes=800))
    assert list(given.values()) == [[400 * MIB], [100 * MIB], [MEMORY_HEAP_KEPT_SIZE_BYTES]]
