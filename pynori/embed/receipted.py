"""Runs the edits and upserts of joined processes exactly once, and repeats their results.

The documents do not show what such a write has done, so its transaction also stores a receipt
(`documents/receipts.py`). Receipts are dropped after a while. The number in the write's slot (`slots.py`) then still
shows that it was applied.
"""

from __future__ import annotations

import contextlib
from typing import cast

from pynori_core.base import xxh3_64_of
from pynori_core.documents import Batch, CommandResult
from pynori_core.writer import result_count

from pynori.documents import receipts
from pynori.embed.held import Held
from pynori.embed.slots import is_done, record_number
from pynori.errors import OutcomeNotKnown, with_our_errors


class ReceiptedWrite:
    """One edit or upsert. It may try several batches, of which the writer accepts at most one."""

    def __init__(self, held: Held, request_json: bytes, slot: int, number: int) -> None:
        self._held = held
        self._slot = slot
        self._number = number
        name = receipts.NEVER_EXPIRED + slot.to_bytes(8) + number.to_bytes(8)
        self._receipt = receipts.Receipt(name, xxh3_64_of(request_json))

    def earlier_results(self) -> list[CommandResult] | None:
        """Return the results if an earlier holder has made this write. Raises OutcomeNotKnown if they are gone."""
        with contextlib.closing(self._held.snapshot()) as snapshot:
            stored = receipts.find(snapshot, self._receipt.name)
        if stored is None and not is_done(self._held.store, self._slot, self._number):
            return None
        results = None if stored is None else receipts.results_in(stored, self._receipt.digest, self._held.read)
        if results is None:
            raise OutcomeNotKnown("the write is stored, but its result is no longer known")
        return cast("list[CommandResult]", results)

    @with_our_errors
    def execute(self, batch: Batch) -> list[CommandResult]:
        """Write a batch together with its receipt, and return the results of the batch's own commands."""
        own_count = result_count(batch)
        self._receipt.add(batch)
        record_number(self._held.store, batch, self._slot, self._number)
        receipts.drop_expired(batch)  # A folder has no periodic purge.
        return self._held.execute_in_turn(batch)[:own_count]
