"""Applies the schemas of collections to batches.

The engine's writer calls `validate` for every batch with a put that a schema covers, whoever has made it. A caller
on an event loop first asks `is_quick`. If not, it awaits `validate_in_background` and has the writer skip its call.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from pynori_core.documents import Batch, key_of
from pynori_core.writer import CollectionFilter

from pynori.errors import SchemaViolation
from pynori.schemas.child import SchemaChild
from pynori.schemas.schema import Schema, Violation, describe

# The validator holds the GIL for up to 30 ms per MB. A larger document goes to the child, and documents that are
# larger together are validated in a thread, which lets go of the GIL between them.
QUICK_SIZE_BYTES_MAX = 256 * 1024


class _Put(NamedTuple):
    id: str
    json: bytes


class Schemas:
    """The compiled schemas of one database, by the names of their collections. Immutable."""

    def __init__(self, schemas: Mapping[str, Schema], child: SchemaChild) -> None:
        self._by_key = {key_of(name): (name, schema) for name, schema in schemas.items()}
        self._child = child
        self.collections = CollectionFilter(self._by_key)
        isolated_keys = [key for key, (_, schema) in self._by_key.items() if schema.needs_isolation]
        self._isolated = CollectionFilter(isolated_keys) if isolated_keys else None

    def covers(self, collection: str) -> bool:
        return key_of(collection) in self._by_key

    def is_quick(self, batch: Batch) -> bool:
        """Return whether an event loop may call `validate`."""
        if self._isolated is not None and self._isolated.size_bytes(batch):
            return False
        return self.collections.size_bytes(batch) <= QUICK_SIZE_BYTES_MAX

    def validate(self, batch: Batch) -> None:
        """Raise SchemaViolation if a document of the batch does not fit. Blocks unless the batch `is_quick`."""
        if self._isolated is None:  # the usual case, which needs no list for the child
            for id, key, json in self.collections.documents(batch):
                name, schema = self._by_key[key]
                if violations := schema.violations(json):
                    raise _refusal(id, name, violations)
            return
        for key, puts in self._validate_here(batch, math.inf).items():
            results = self._child.validate(self._by_key[key][1].text, [put.json for put in puts])
            self._raise_first(key, puts, results)

    async def validate_in_background(self, batch: Batch) -> None:
        """Do the same as `validate`, without blocking the event loop."""
        for key, puts in (await asyncio.to_thread(self._validate_here, batch, QUICK_SIZE_BYTES_MAX)).items():
            results = await self._child.validate_in_thread(self._by_key[key][1].text, [put.json for put in puts])
            self._raise_first(key, puts, results)

    def _validate_here(self, batch: Batch, size_max: float) -> Mapping[bytes, list[_Put]]:
        """Validate what this process may, up to a size in bytes, and return the rest by the keys of its collections."""
        rest: dict[bytes, list[_Put]] = {}
        for id, key, json in self.collections.documents(batch):
            name, schema = self._by_key[key]
            if schema.needs_isolation or len(json) > size_max:
                rest.setdefault(key, []).append(_Put(id, json))
            elif violations := schema.violations(json):
                raise _refusal(id, name, violations)
        return rest

    def _raise_first(self, key: bytes, puts: list[_Put], results: list[list[Violation]]) -> None:
        for put, violations in zip(puts, results, strict=True):
            if violations:
                raise _refusal(put.id, self._by_key[key][0], violations)


def _refusal(id: str, collection: str, violations: Sequence[Violation]) -> SchemaViolation:
    message = f"document '{id}' does not fit the schema of collection '{collection}': {'; '.join(describe(violations))}"
    return SchemaViolation(message, id, violations[0].path, violations[0].rule)
