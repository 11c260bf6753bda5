"""Finds the candidates of an edit (`edits.py`), and hands them to the writer. A server and a folder share these steps.

Concurrent claims get the same first candidates. They do not race for them: the writer runs one claim after the other,
and each takes the first that still matches (`ext/pynori_core/writer/claims.pyx`).
"""

from __future__ import annotations

import struct
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import Batch, CommandResult, key_of
from pynori_core.encoding import Document
from pynori_core.writer import edit_batch, refusal_name

from pynori import limits
from pynori.documents.edits import (
    CANDIDATES_MAX,
    PLAN_SIZE_BYTES_MAX,
    ClaimOutdated,
    Edit,
    EditDeclined,
    NothingMatched,
    Outcome,
)
from pynori.documents.find_runs import begin_find, finish_find, parse_plan
from pynori.documents.finds import with_page
from pynori.errors import InvalidArgument, InvalidQuery, with_our_errors

if TYPE_CHECKING:
    from pynori.documents.database import Database

# How many candidates each attempt of a claim names. Concurrent claims each need one.
_CLAIM_CANDIDATE_COUNTS: Final = (8, 64, 256, *[CANDIDATES_MAX] * 5)
_SUMMARY: Final = struct.Struct("<II")  # the writer's EditSummary
_REFUSALS: Final = {"declined": EditDeclined, "no_match": NothingMatched, "outdated": ClaimOutdated}


class _Find(msgspec.Struct, rename="pascal"):
    """The part of a `FindPlan` that the writer needs for a claim."""

    order: msgspec.Raw = msgspec.Raw(b"[]")


_decode_find = msgspec.json.Decoder(_Find).decode


class Candidates(NamedTuple):
    ids: list[str]
    etag: int  # the last one of the snapshot in which they were found


# Finds candidates. Its argument is called before anything that may take long, and may raise to move to a thread.
FindCandidates = Callable[[Callable[[], None]], Candidates]


class Editor(ABC):
    """Runs edits for one database. Its host says where to find and how to write."""

    @abstractmethod
    def _database(self) -> Database: ...

    @abstractmethod
    async def _run_find(self, find: FindCandidates) -> Candidates: ...

    @abstractmethod
    async def _write(self, batch: Batch) -> Sequence[CommandResult]: ...

    async def run(self, edit: Edit) -> Outcome:
        """Raises EditDeclined or NothingMatched, and the errors of writes."""
        if edit.is_claim:
            return await self._claim(edit)
        ids = (await self._find(edit, CANDIDATES_MAX + 1)).ids if edit.find else edit.ids
        return outcome_of(await self._edit(edit.collection, bytes(edit.plan), ids))

    async def _claim(self, edit: Edit) -> Outcome:
        order = _order_of(edit)
        for count in _CLAIM_CANDIDATE_COUNTS:
            ids, etag = await self._find(edit, count)
            claim = msgspec.json.encode({"Etag": etag, "Order": order})
            plan = b'%b,"Claim":%b}' % (bytes(edit.plan).rstrip()[:-1], claim)
            try:
                with suppress(ClaimOutdated):
                    return outcome_of(await self._edit(edit.collection, plan, ids))
            except NothingMatched:
                if len(ids) < count:
                    raise
        raise EditDeclined("the first match is not known")

    async def _find(self, edit: Edit, count: int) -> Candidates:
        plan_json = with_page(bytes(edit.find), count)
        try:
            return await self._run_find(partial(_find_candidates, self._database(), edit, plan_json))
        except InvalidQuery as error:
            raise EditDeclined(error.message) from error

    async def _edit(self, collection: str, plan: bytes, ids: list[str]) -> Sequence[CommandResult]:
        """Return the result with the summary, and then that of the last match."""
        batch = build_batch(collection, plan, ids)
        try:
            return await self._write(batch)
        except InvalidArgument as error:
            raise_refusal(error)


def _order_of(edit: Edit) -> msgspec.Raw:
    try:
        return _decode_find(edit.find).order
    except (msgspec.DecodeError, RecursionError) as error:
        raise EditDeclined(f"the edit has no valid find: {error}") from None


@with_our_errors
def _find_candidates(
    database: Database, edit: Edit, plan_json: bytes, before_blocking: Callable[[], None]
) -> Candidates:
    if not 0 < len(edit.collection.encode()) <= limits.ID_SIZE_BYTES_MAX:
        raise EditDeclined("a find needs the name of a collection")
    collection_key = key_of(edit.collection)
    plan = parse_plan(plan_json)
    if (candidates := _read_candidates(database, collection_key, plan, is_prepared=False)) is None:
        # A queue is polled, so a claim gets its index at once.
        database.value_indexes.prepare(collection_key, plan, edit.scans_first and not edit.is_claim, before_blocking)
        candidates = _read_candidates(database, collection_key, plan, is_prepared=True)
    assert candidates is not None
    return candidates


def _read_candidates(database: Database, collection_key: bytes, plan: Document, is_prepared: bool) -> Candidates | None:
    """Run a find. Return None if it asks something of the indexes, unless that `is_prepared`."""
    with closing(database.snapshot()) as snapshot:
        find = begin_find(snapshot, collection_key, plan)
        if not is_prepared and (find.wanted_columns or find.idle_number):
            return None
        if snapshot.conflicted_collections():
            raise EditDeclined("a document is in conflict")
        return Candidates(finish_find(find).ids(), snapshot.counts()[2])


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
