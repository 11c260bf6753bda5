"""Finds the candidates of an edit (`edits.py`), and hands them to the writer. A server and a folder share these steps.

Concurrent claims get the same first candidates. They do not race for them: the writer runs one claim after the other,
and each takes the first that still matches. Most claims get their candidates without a query (`claim_windows.py`).
"""

from __future__ import annotations

import struct
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, NoReturn

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import Batch, CommandResult
from pynori_core.writer import edit_batch, refusal_name

from pynori.documents.claim_windows import ClaimQueue, Window, WindowHost
from pynori.documents.edits import (
    CANDIDATES_MAX,
    PLAN_SIZE_BYTES_MAX,
    CandidatesStale,
    Edit,
    EditDeclined,
    NothingMatched,
    Outcome,
    WindowOutdated,
)
from pynori.errors import InvalidArgument, InvalidQuery

_WINDOW_SIZE: Final = 64
_KEPT_CANDIDATES: Final = 16  # that a claim names of a kept window; concurrent claims each need one
_CLAIM_QUERIES_MAX: Final = 8  # Another one is needed only if the first candidates have changed meanwhile.
_SUMMARY: Final = struct.Struct("<II")  # the writer's EditSummary
_REFUSALS: Final = {"declined": EditDeclined, "no_match": NothingMatched, "outdated": WindowOutdated}


class _Metadata(msgspec.Struct, gc=False):
    id: str = msgspec.field(name="@id")


class _Candidate(msgspec.Struct, gc=False):
    metadata: _Metadata = msgspec.field(name="@metadata")


class CandidatePage(msgspec.Struct, rename="pascal"):
    """The response of a query for candidates. It has either ordinary `results`, or only their `ids`."""

    results: list[_Candidate] = []
    ids: list[str] = []
    is_stale: bool = False
    index_name: str | None = None


_decode_page = msgspec.json.Decoder(CandidatePage).decode


class Editor(ABC):
    """Runs edits for one database. Its host says how to query and how to write."""

    @abstractmethod
    def _database(self) -> WindowHost: ...

    @abstractmethod
    async def _run_query(self, body: bytes) -> bytes:
        """Return the JSON of a `CandidatePage`."""

    @abstractmethod
    async def _write(self, batch: Batch) -> Sequence[CommandResult]: ...

    async def run(self, edit: Edit) -> Outcome:
        """Raises EditDeclined, NothingMatched or CandidatesStale, and the errors of queries and writes."""
        if edit.is_claim:
            return await self._claim(edit)
        ids = await self._find(edit.query, CANDIDATES_MAX + 1) if edit.query else edit.ids
        return outcome_of(await self._edit(edit.collection, bytes(edit.plan), ids))

    async def _claim(self, edit: Edit) -> Outcome:
        queue = ClaimQueue(self._database(), edit)
        if (window := queue.kept_window()) is not None:
            with suppress(WindowOutdated):
                return await self._claim_in(edit, queue, window, _KEPT_CANDIDATES)
            queue.forget_window()
        page_size = _WINDOW_SIZE
        for _ in range(_CLAIM_QUERIES_MAX):
            window, has_all = await self._find_window(edit, queue, page_size)
            try:
                with suppress(WindowOutdated):
                    return await self._claim_in(edit, queue, window, page_size)
            except NothingMatched:
                if has_all:
                    raise
                if page_size == CANDIDATES_MAX:
                    break
                page_size = CANDIDATES_MAX
        raise EditDeclined("the first match is not known")

    async def _find_window(self, edit: Edit, queue: ClaimQueue, page_size: int) -> tuple[Window, bool]:
        """Return the first candidates in Python's order, and whether there are no others."""
        etag = queue.last_etag()
        ids = await self._find(edit.query, page_size)
        has_all = len(ids) < page_size
        is_of_one_moment = True
        if len(ids) > 1 and edit.doubts:
            if await self._find(edit.doubts, 1):
                ids = await self._confirm_order(edit, queue, ids)
            is_of_one_moment = queue.last_etag() == etag
        return Window(etag, ids, queue.beyond(ids, etag), is_of_one_moment), has_all

    async def _claim_in(self, edit: Edit, queue: ClaimQueue, window: Window, count: int) -> Outcome:
        """Claim one of the first `count` documents of a window."""
        ids = window.ids[:count]
        summary, claimed, *_ = await self._edit(edit.collection, window.add_to(bytes(edit.plan)), ids)
        _, later_count = _SUMMARY.unpack(summary.payload)
        queue.keep_rest(window, len(ids) - 1 - later_count, claimed.etag)
        return Outcome(1, claimed)

    async def _confirm_order(self, edit: Edit, queue: ClaimQueue, ids: list[str]) -> list[str]:
        """Return the matches of a page that the index may have sorted wrongly, if it has not. Raises EditDeclined."""
        if not edit.keys or len(ids) > _WINDOW_SIZE:
            raise EditDeclined("the order of the candidates is not known")
        matches, preceding = queue.confirm_order(ids)
        try:
            parameters = msgspec.json.decode(edit.query["QueryParameters"], type=dict[str, msgspec.Raw])
        except KeyError, msgspec.ValidationError:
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
        return page.ids or [candidate.metadata.id for candidate in page.results]

    async def _edit(self, collection: str, plan: bytes, ids: list[str]) -> Sequence[CommandResult]:
        """Return the result with the summary, and then that of the last match."""
        batch = build_batch(collection, plan, ids)
        try:
            return await self._write(batch)
        except InvalidArgument as error:
            raise_refusal(error)


def build_batch(collection: str, plan: bytes, ids: list[str]) -> Batch:
    """Return the batch that edits these candidates. Raises NothingMatched or EditDeclined."""
    if not ids:
        raise NothingMatched("the edit has no candidate")
    if len(ids) > CANDIDATES_MAX or len(plan) > PLAN_SIZE_BYTES_MAX:
        raise EditDeclined("the edit is too large for one transaction")
    try:
        return edit_batch(plan, collection, ids)
    except (EngineError, UnicodeError) as error:
        raise EditDeclined(f"the edit has an invalid id or value: {error}") from error


def raise_refusal(error: BaseException) -> NoReturn:
    """Raise the writer's error for an edit, with its own class if it is a refusal."""
    if isinstance(error, InvalidArgument) and (refusal := _REFUSALS.get(refusal_name(error.__cause__))):
        raise refusal(error.message) from error
    raise error


def outcome_of(results: Sequence[CommandResult]) -> Outcome:
    match_count, _ = _SUMMARY.unpack(results[0].payload)
    return Outcome(match_count, results[1])
