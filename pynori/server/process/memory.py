"""Sets the memory budget of the server's process, frees what idle databases hold, and reports both as metrics.

The changed pages of all databases and indexes share one half of the budget, which the engine divides among them
(`storage/budget.pyx`). The other half is for the transactions in progress, above all the batches of indexes, whose size
depends on the budget. The *hints* are the caches that locate documents by id.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from pynori_core.documents import hints_memory, limit_hints, release_quiet_hints, release_quiet_texts, text_hits
from pynori_core.storage import (
    decrypted_memory,
    limit_free_heaps,
    page_budget,
    page_memory,
    release_quiet_memory,
    set_page_budget,
)

from pynori import limits
from pynori.config import Settings
from pynori.runtime.scheduling.ticks import sleep_until_tick
from pynori.runtime.system import resources


def budget_bytes(settings: Settings) -> int:
    """Memory.BudgetInMb, or half of what the process may have."""
    megabytes = settings.memory_budget_megabytes
    return resources.memory_bytes_max() // 2 if megabytes is None else megabytes * limits.MIB


class MemoryBudget:
    """Applies the budget to the whole process as soon as it is created."""

    def __init__(self, settings: Settings) -> None:
        self._size_bytes = budget_bytes(settings)
        set_page_budget(self._size_bytes // 2)
        limit_hints(self._size_bytes // 8)
        is_ample = self._size_bytes >= limits.MEMORY_AMPLE_SIZE_BYTES
        limit_free_heaps(limits.MEMORY_HEAP_KEPT_AMPLE_SIZE_BYTES if is_ample else limits.MEMORY_HEAP_KEPT_SIZE_BYTES)

    async def run(self) -> None:
        """Give memory back every MEMORY_QUIET_MS, and sooner while pages fill half of their part. Until cancelled."""
        while True:
            for _ in range(limits.MEMORY_QUIET_MS // limits.MEMORY_POLL_MS):
                await sleep_until_tick(limits.MEMORY_POLL_MS)
                if page_memory() > page_budget() // 2:
                    break
            release_quiet_texts()
            await asyncio.to_thread(release_quiet_hints)
            await asyncio.to_thread(release_quiet_memory)

    def families(self) -> Iterator[Metric]:
        for name, sentence, value in (
            ("budget", "Memory.BudgetInMb, or its default.", self._size_bytes),
            ("pages_budget", "The part of the budget that changed pages share.", page_budget()),
            ("pages", "Memory that all databases and indexes hold for changed pages.", page_memory()),
            ("decrypted", "Memory that encrypted databases and indexes hold for decrypted pages.", decrypted_memory()),
            ("hints", "Memory of the caches that locate documents by id.", hints_memory()),
            ("private", "Resident memory of the process without mapped files.", resources.private_bytes()),
        ):
            yield GaugeMetricFamily(f"pynori_memory_{name}_bytes", sentence, value=value)
        yield CounterMetricFamily(
            "pynori_json_cache_hits", "Reads that found a document's JSON in the cache.", text_hits()
        )
