"""Produces the report that lists the stored documents of a collection which do not fit a schema.

Any user with read access may send the schema, and a bad one can take very long to apply. So it is compiled and applied
only in a child process.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from typing import Annotated, Any

import msgspec
from pynori_core.writer import without_metadata

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import InvalidArgument, with_our_errors
from pynori.schemas.schema import describe

# A step ends at the first of these bounds.
_STEP_DOCUMENTS = 1_024
_STEP_SIZE_BYTES = 2 * limits.MIB


class ReportOrder(msgspec.Struct, rename="pascal", frozen=True):
    """The body of `POST /schema-validation/validate`."""

    schema_definition: Annotated[str, msgspec.Meta(min_length=1)]
    collection: Annotated[str, msgspec.Meta(min_length=1)]
    max_error_messages: Annotated[int, msgspec.Meta(ge=0)] | None = None
    max_documents_to_validate: Annotated[int, msgspec.Meta(gt=0)] | None = None
    start_etag: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] | None = None


class SchemaScan:
    """One report. It reads the collection in the order of etags, on a new snapshot for each step."""

    def __init__(self, database: Database, order: dict[str, Any]) -> None:
        """Parse `order`, the body of the request. Raises InvalidArgument if it is not a valid ReportOrder."""
        try:
            self.order = msgspec.convert(order, ReportOrder, strict=False)
        except msgspec.ValidationError as error:
            raise InvalidArgument(f"the parameters of the schema validation are invalid: {error}") from None
        wanted = self.order.max_error_messages
        self._errors_max = (
            limits.SCHEMA_REPORT_ERRORS if wanted is None else min(wanted, limits.SCHEMA_REPORT_ERRORS_MAX)
        )
        self._database = database
        self._errors: dict[str, str] = {}
        self._error_count = 0
        self._validated_count = 0
        self._last_etag = self.order.start_etag or 0

    def progress(self) -> dict[str, Any]:
        return {"ErrorCount": self._error_count, "ValidatedCount": self._validated_count}

    def result(self) -> dict[str, Any]:
        return {**self.progress(), "Errors": self._errors, "LastEtag": self._last_etag}

    async def check_schema(self) -> None:
        """Raise InvalidArgument if the schema is wrong."""
        await self._database.report_child.validate_in_thread(self.order.schema_definition, [])

    async def steps(self) -> AsyncIterator[None]:
        """Validate the documents, and yield after each step."""
        after_etag = max(0, self._last_etag - 1)
        documents_max = self.order.max_documents_to_validate or 2**63
        while count := min(_STEP_DOCUMENTS, documents_max - self._validated_count):
            ids, texts, after_etag = await asyncio.to_thread(self._read, after_etag, count)
            if not ids:
                return
            results = await self._database.report_child.validate_in_thread(self.order.schema_definition, texts)
            for id, violations in zip(ids, results, strict=True):
                self._errors.pop(id, None)  # it was written again since an earlier step
                self._error_count += bool(violations)
                if violations and len(self._errors) < self._errors_max:
                    self._errors[id] = "\n".join(describe(violations))
            self._validated_count += len(ids)
            self._last_etag = after_etag
            yield

    @with_our_errors
    def _read(self, after_etag: int, count: int) -> tuple[list[str], list[bytes], int]:
        """Return the ids and the JSON of the next documents, and the last etag among them."""
        ids: list[str] = []
        texts: list[bytes] = []
        size_bytes = 0
        with closing(self._database.snapshot()) as snapshot:
            for document in snapshot.of_collection_since(self.order.collection, after_etag, count=count):
                ids.append(document.id)
                texts.append(without_metadata(document.json))
                after_etag = document.etag
                size_bytes += len(document.json)
                if size_bytes >= _STEP_SIZE_BYTES:
                    break
        return ids, texts, after_etag
