"""Validates the documents of a batch against the JSON schemas of their collections.

The engine's writer calls `validate` for every batch that puts a document into a collection with a schema. That call may
block, so code on an event loop first asks `is_quick`. If the batch is not quick, the code awaits
`validate_in_background`, and tells the writer to skip its own call.

The validation library holds the GIL, so even a thread would stall the server. A document is therefore validated in this
process only if `Schema.duration_us` shows that it is fast, and otherwise in a child process.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from pynori_core.documents import Batch, key_of
from pynori_core.writer import CollectionFilter

from pynori.errors import SchemaViolation
from pynori.schemas.child import SchemaChild
from pynori.schemas.cost import IN_PROCESS_US_MAX
from pynori.schemas.schema import Schema, Violation, describe

# The JSON of a larger batch is written in a thread, which lets go of the GIL between its documents.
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

    def covers(self, collection: str) -> bool:
        return key_of(collection) in self._by_key

    def is_quick(self, batch: Batch) -> bool:
        """Return whether an event loop may call `validate`."""
        size_bytes = self.collections.size_bytes(batch)
        if not size_bytes or size_bytes > QUICK_SIZE_BYTES_MAX:
            return not size_bytes
        duration_us = 0.0
        for _, key, json in self.collections.documents(batch):
            duration_us += self._by_key[key][1].duration_us(json)
            if duration_us > IN_PROCESS_US_MAX:
                return False
        return True

    def validate(self, batch: Batch) -> None:
        """Raise SchemaViolation if a document of the batch does not fit. Blocks unless the batch `is_quick`."""
        for key, puts in self._validate_here(batch).items():
            results = self._child.validate(self._by_key[key][1].text, [put.json for put in puts])
            self._raise_first(key, puts, results)

    async def validate_in_background(self, batch: Batch) -> None:
        """Do the same as `validate`, without blocking the event loop."""
        for key, puts in (await asyncio.to_thread(self._validate_here, batch)).items():
            results = await self._child.validate_in_thread(self._by_key[key][1].text, [put.json for put in puts])
            self._raise_first(key, puts, results)

    def _validate_here(self, batch: Batch) -> Mapping[bytes, list[_Put]]:
        """Validate what this process may, and return the rest by the keys of its collections."""
        rest: dict[bytes, list[_Put]] = {}
        for id, key, json in self.collections.documents(batch):
            name, schema = self._by_key[key]
            if schema.duration_us(json) > IN_PROCESS_US_MAX:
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
