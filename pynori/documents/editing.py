"""Finds the candidates of an edit (`edits.py`), and hands them to the writer. A server and a folder share these steps.

Concurrent claims get the same first candidates. They do not race for them: the writer runs one claim after the other,
and each takes the first that still matches. Most claims get their candidates without a query (`claim_windows.py`).
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import Batch, CommandResult
from pynori_core.writer import edit_batch, refusal_name

from pynori.documents.claim_windows import ClaimQueue, WindowHost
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

# How many candidates a claim tries, of a window and then of queries. Each follows if rivals have taken all before.
_WINDOW_COUNTS: Final = (12, 64)
_CLAIM_PAGE_SIZES: Final = (64, 256, 512, CANDIDATES_MAX)
_REFUSALS: Final = {"declined": EditDeclined, "no_match": NothingMatched}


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
    def _database(self) -> WindowHost: ...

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
        queue = ClaimQueue(self._database(), edit)
        for count in _WINDOW_COUNTS:
            if not (known_ids := queue.current_ids()):
                break
            with suppress(NothingMatched):
                return await self._edit(edit, list(known_ids[:count]))
        rejected: list[str] = []
        for page_size in _CLAIM_PAGE_SIZES:
            ids = await self._first_candidates(edit, queue, page_size)
            try:
                return await self._edit(edit, ids)
            except NothingMatched:
                if not ids or ids == rejected:  # A larger page has brought no further candidate.
                    raise
                rejected = ids
        raise EditDeclined("the first match is not known")

    async def _first_candidates(self, edit: Edit, queue: ClaimQueue, count: int) -> list[str]:
        """Return up to `count` candidates in Python's order, and open a window with them."""
        etag = queue.last_etag()
        ids = await self._find(edit.query, count)
        if len(ids) < 2:
            return ids
        if edit.doubts and await self._find(edit.doubts, 1):
            ids = await self._confirm_order(edit, queue, ids)
        if ids:
            queue.open_window(ids, etag)
        return ids

    async def _confirm_order(self, edit: Edit, queue: ClaimQueue, ids: list[str]) -> list[str]:
        """Return the matches of a page that the index may have sorted wrongly, if it has not. Raises EditDeclined."""
        if not edit.keys or len(ids) > _CLAIM_PAGE_SIZES[0]:
            raise EditDeclined("the order of the candidates is not known")
        matches, preceding = queue.confirm_order(ids)
        try:
            parameters = msgspec.json.decode(edit.query["QueryParameters"], type=dict[str, msgspec.Raw])
        except (KeyError, msgspec.ValidationError):
            raise EditDeclined("the query has no parameters") from None
        plan = msgspec.json.encode(preceding).decode()
        query = {**edit.query, "Query": edit.filtered, "QueryParameters": {**parameters, "plan": plan}}
        if not set(matches).issuperset(await self._find(query, len(matches) + 1)):
            raise EditDeclined("the index sorts a match too late")
        return matches

    async def _find(self, query: Mapping[str, object], count: int) -> list[str]:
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
            if (refusal := _REFUSALS.get(refusal_name(error.__cause__))) is None:
                raise
            raise refusal(error.message) from error


def outcome_of(results: Sequence[CommandResult]) -> Outcome:
    matches = [result for result in results if result.etag]
    return Outcome(len(matches), matches[-1] if matches else None)
