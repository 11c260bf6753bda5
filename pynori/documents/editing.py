"""Finds the candidates of an edit (`edits.py`), and hands them to the writer. A server and a folder share these steps.

Concurrent claims get the same first candidates. They do not race for them: the writer runs one claim after the other,
and each takes the first that still matches.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import Batch, CommandResult
from pynori_core.writer import edit_batch

from pynori.documents.edits import (
    CANDIDATES_MAX,
    PLAN_SIZE_BYTES_MAX,
    CandidatesStale,
    Edit,
    EditDeclined,
    NothingMatched,
    Outcome,
)
from pynori.errors import InvalidArgument, InvalidQuery

_CLAIM_PAGE_SIZES: Final = (12, 48, 192, CANDIDATES_MAX)  # Each is tried if rivals have taken all of the one before.
_REFUSALS: Final = {15: EditDeclined, 16: NothingMatched}  # by their numbers in the writer


class _Metadata(msgspec.Struct, gc=False):
    id: str = msgspec.field(name="@id")


class _Candidate(msgspec.Struct, gc=False):
    metadata: _Metadata = msgspec.field(name="@metadata")


class _Page(msgspec.Struct, rename="pascal"):
    results: list[_Candidate]
    is_stale: bool = False
    index_name: str | None = None


_decode_page = msgspec.json.Decoder(_Page).decode


class Editor(ABC):
    """Runs edits for one database. Its host says how to query and how to write."""

    @abstractmethod
    async def _run_query(self, body: bytes) -> bytes: ...

    @abstractmethod
    async def _write(self, batch: Batch) -> Sequence[CommandResult]: ...

    async def run(self, edit: Edit) -> Outcome:
        """Raises EditDeclined, NothingMatched or CandidatesStale, and the errors of queries and writes."""
        if edit.is_claim:
            return await self._claim(edit)
        return await self._edit(edit, await self._find(edit.query, CANDIDATES_MAX + 1) if edit.query else edit.ids)

    async def _claim(self, edit: Edit) -> Outcome:
        rejected: list[str] = []
        for page_size in _CLAIM_PAGE_SIZES:
            ids = await self._find(edit.query, page_size)
            if ids and edit.doubts and await self._find(edit.doubts, 1):
                break
            try:
                return await self._edit(edit, ids)
            except NothingMatched:
                if not ids or ids == rejected:  # A larger page has brought no further candidate.
                    raise
                rejected = ids
        raise EditDeclined("the first match is not known")

    async def _find(self, query: Mapping[str, msgspec.Raw], count: int) -> list[str]:
        try:
            page = _decode_page(await self._run_query(msgspec.json.encode({**query, "PageSize": count})))
        except (InvalidQuery, msgspec.ValidationError) as error:
            raise EditDeclined(f"the query finds no ids: {error}") from error
        if page.is_stale:
            raise CandidatesStale(page.index_name or "?")
        return [candidate.metadata.id for candidate in page.results]

    async def _edit(self, edit: Edit, ids: list[str]) -> Outcome:
        if not ids:
            raise NothingMatched("the edit has no candidate")
        if len(ids) > CANDIDATES_MAX or len(edit.plan) > PLAN_SIZE_BYTES_MAX:
            raise EditDeclined("the edit is too large for one transaction")
        try:
            batch = edit_batch(bytes(edit.plan), edit.collection, ids)
        except (EngineError, UnicodeError) as error:
            raise EditDeclined(f"the edit has an invalid id or value: {error}") from error
        try:
            return outcome_of(await self._write(batch))
        except InvalidArgument as error:
            if (refusal := _REFUSALS.get(getattr(error.__cause__, "refusal", 0))) is None:
                raise
            raise refusal(error.message) from error


def outcome_of(results: Sequence[CommandResult]) -> Outcome:
    matches = [result for result in results if result.etag]
    return Outcome(len(matches), matches[-1] if matches else None)
