"""Reads the documents that a rename or a drop is about.

`Contents` answers for one instance. `Shard` asks it, whether it is this instance or that of another shard. Arguments
and results are therefore values that MessagePack can encode.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec
from pynori_core.documents import Batch, StoredDocument
from pynori_core.writer import copy_batch, encode_claims

from pynori import limits
from pynori.documents.collection_names import FORMER_COLLECTIONS
from pynori.documents.database import Database
from pynori.documents.export.numbers import numbers_in
from pynori.documents.marks import ETL_MARK
from pynori.documents.revisions import members_of
from pynori.documents.trial import try_batch
from pynori.documents.unique_reports import first_duplicate
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import ConcurrencyError, DuplicateValue, UnclaimedValues, with_our_errors
from pynori.parts.collections.site import ShardCall, Site
from pynori.text.filters import lower

_OF_ONE_VERSION: Final = ("@id", "@change-vector", "@last-modified", "@write-id")
_TRIALS_MAX: Final = 4  # of a page whose documents keep changing. The moves themselves are checked in any case.


class Row(NamedTuple):
    id: str
    etag: int
    change_vector: str
    collection: str
    json: bytes  # empty unless it was asked for

    @classmethod
    def of(cls, stored: StoredDocument, has_json: bool) -> Row:
        return cls(stored.id, stored.etag, stored.change_vector, stored.collection, stored.json if has_json else b"")


class Cursor(NamedTuple):
    """A place in a collection. Etags differ between instances, so any other instance begins at the start."""

    database_id: str = ""
    etag: int = 0


class Page(NamedTuple):
    rows: list[Row]
    end: Cursor
    is_full: bool


class Survey(NamedTuple):
    database_id: str
    last_etag: int
    change_vector: str
    collections: list[str]  # those with documents
    conflicts: dict[str, str]  # for each collection with conflicts, the id of one


def with_metadata(json: bytes, added: dict[str, Any], removed: Sequence[str] = ()) -> bytes:
    """Return the JSON with which a stored document is put again, after adding and removing some metadata."""
    members = members_of(json)
    metadata = members_of(members.get("@metadata", b"{}"))
    kept = {name: value for name, value in metadata.items() if name not in _OF_ONE_VERSION and name not in removed}
    return msgspec.json.encode({**members, "@metadata": kept | added})


@with_our_errors
def batch_of_moves(rows: Sequence[Row], new_name: str) -> Batch:
    """Return the puts that move documents to another collection (`ext/pynori_core/writer/moves.pyx`)."""
    batch = Batch()
    for row in rows:
        metadata = members_of(members_of(row.json)["@metadata"])
        names = msgspec.json.decode(metadata.get(FORMER_COLLECTIONS, b"[]"))
        earlier_names = [name for name in names if name != row.collection] if isinstance(names, list) else []
        added = {"@collection": new_name, FORMER_COLLECTIONS: [*earlier_names, row.collection]}
        batch.put(row.id, with_metadata(row.json, added, removed=(ETL_MARK,)), row.change_vector)
    return batch


def duplicate_error(rule: UniqueRule, first_id: str, second_id: str) -> DuplicateValue:
    error = DuplicateValue(
        f"{', '.join(rule.fields)} must be unique under the new name, but the documents '{first_id}' and "
        f"'{second_id}' have the same value. Change or delete one of them.",
        first_id,
        list(rule.fields),
    )
    error.rule = rule.name
    return error


class Contents:
    """The documents of one instance. Belongs to its event loop."""

    def __init__(self, database: Database, site: Site, follow_record: Callable[[], Awaitable[None]]) -> None:
        self._database = database
        self._calls: dict[str, ShardCall] = {
            "follow record": follow_record,
            "survey": self._survey,
            "by prefix": self._by_prefix,
            "page": self._page,
            "last number": self._last_number,
            "skip numbers": partial(site.skip_numbers, database),
            "check rules": self._check_rules,
            "try moves": self._try_moves,
            "try claims": self._try_claims,
        }

    def serve(self, name: str, *arguments: Any) -> Awaitable[Any]:
        return self._calls[name](*arguments)

    async def _survey(self) -> Survey:
        database = self._database
        if database.neighbours is not None:  # A batch may be acknowledged before this shard has applied its part.
            await database.neighbours.wait_for_parts(database.next_timestamp())
        with closing(database.snapshot()) as snapshot:
            conflicts = with_our_errors(snapshot.conflicted_collections)()
        return Survey(database.id, database.last_etag, database.change_vector, list(database.collections()), conflicts)

    async def _by_prefix(self, prefix: str) -> list[Row]:
        @with_our_errors
        def read() -> list[Row]:
            with closing(self._database.snapshot()) as snapshot, snapshot.by_prefix(prefix) as scan:
                return [Row.of(stored, has_json=True) for stored in scan]

        return await asyncio.to_thread(read)

    async def _page(self, collection: str, cursor: Sequence[Any], count: int, has_json: bool) -> Page:
        return await asyncio.to_thread(self._read_page, collection, Cursor(*cursor), count, has_json)

    @with_our_errors
    def _read_page(self, collection: str, cursor: Cursor, count: int, has_json: bool) -> Page:
        database = self._database
        etag = cursor.etag if cursor.database_id == database.id else 0
        rows: list[Row] = []
        size_bytes = 0
        with closing(database.snapshot()) as snapshot, snapshot.of_collection_since(collection, etag) as scan:
            for stored in scan:
                rows.append(Row.of(stored, has_json))
                etag = stored.etag
                size_bytes += len(rows[-1].json)
                if len(rows) == count or size_bytes >= limits.PUT_MANY_SIZE_BYTES:
                    return Page(rows, Cursor(database.id, etag), is_full=True)
        return Page(rows, Cursor(database.id, etag), is_full=False)

    async def _last_number(self, tag: str) -> int:
        """Return the highest number that HiLo or a folder may have put into an id with this tag."""
        with closing(self._database.snapshot()) as snapshot:
            return max(with_our_errors(numbers_in)(snapshot, tag).values(), default=0)

    async def _check_rules(self, names: Sequence[str]) -> None:
        """Raise DuplicateValue if the writer knows of two documents in one of these collections that break a rule."""
        database = self._database
        rules = [rule for rule in database.unique_rules if lower(rule.collection) in map(lower, names)]
        if not rules:
            return
        await database.finish_writes()  # The writer first builds the rules that are new.
        with closing(database.snapshot()) as snapshot:
            for rule in rules:
                ids = with_our_errors(first_duplicate)(snapshot, rule)
                if ids is not None:
                    raise duplicate_error(rule, ids[0], ids[1])

    async def _try_moves(
        self, old_name: str, new_name: str, cursor: Sequence[Any], validates: bool
    ) -> tuple[Cursor | None, list[bytes]]:
        """Raise what the moves of a page would raise, and write nothing.

        Return where the next page begins, and the claims of the unique values that the moves would take in a shard.
        """
        claims: list[bytes] = []
        for _ in range(_TRIALS_MAX):
            page = await self._page(old_name, cursor, limits.BY_QUERY_BATCH, has_json=True)
            batch = await asyncio.to_thread(batch_of_moves, page.rows, new_name)
            if validates:
                await self._database.admission.validate(batch)
            with suppress(ConcurrencyError):
                try:
                    await try_batch(self._database, copy_batch(batch))
                except UnclaimedValues as error:
                    claims = error.claims
                    await try_batch(self._database, batch, claims=encode_claims(claims, ()))
                break
        return page.end if page.is_full else None, claims

    async def _try_claims(self, claims: Sequence[bytes]) -> None:
        """Raise DuplicateValue if a document has a value that the moves of another shard would take."""
        await try_batch(self._database, Batch(), claims=encode_claims((), claims))


class Shard:
    """Asks for the `Contents` of one shard, or of an unsharded database."""

    def __init__(self, call: ShardCall) -> None:
        self._call = call

    async def follow_record(self) -> None:
        """Return when all later writes of the shard follow the latest record."""
        await self._call("follow record")

    async def survey(self) -> Survey:
        return Survey(*await self._call("survey"))

    async def by_prefix(self, prefix: str) -> list[Row]:
        return list(map(Row._make, await self._call("by prefix", prefix)))

    async def page(self, collection: str, cursor: Cursor, count: int, has_json: bool) -> Page:
        """Return the next documents of a collection, in the order of their last change."""
        rows, end, is_full = await self._call("page", collection, cursor, count, has_json)
        return Page(list(map(Row._make, rows)), Cursor(*end), is_full)

    async def last_number(self, tag: str) -> int:
        return int(await self._call("last number", tag))

    async def skip_numbers(self, tag: str, last: int) -> bool:
        return bool(await self._call("skip numbers", tag, last))

    async def check_rules(self, names: Sequence[str]) -> None:
        await self._call("check rules", names)

    async def try_moves(self, old_name: str, new_name: str, validates: bool) -> AsyncIterator[list[bytes]]:
        """Raise the error of the first move that the writer would refuse. Yield the claims of each page."""
        cursor: Sequence[Any] | None = Cursor()
        while cursor is not None:
            cursor, claims = await self._call("try moves", old_name, new_name, cursor, validates)
            yield claims

    async def try_claims(self, claims: Sequence[bytes]) -> None:
        await self._call("try claims", claims)
