"""The checks of a rename that read all documents of a collection, in every shard."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Collection, Sequence
from hashlib import blake2b
from typing import Final

from pynori import limits
from pynori.documents.collection_operations import Order
from pynori.documents.numbers import id_prefix, may_be_tag_of
from pynori.documents.unique_rules import UniqueRule, value_under
from pynori.errors import InvalidArgument
from pynori.parts.collections.contents import Cursor, Row, Shard, duplicate_error
from pynori.text.filters import lower

# The key of a generated id may end with the suffix that chooses a shard.
_GENERATED_FORM: Final = re.compile(r"(?P<number>[0-9]+)-(?P<tag>[A-Z]{1,4})(\$.*)?")
_ETAG_DIGIT_COUNT: Final = 19  # of the number in an id that the writer has completed


async def _rows_of(shards: Sequence[Shard], collection: str, has_json: bool) -> AsyncIterator[Row]:
    for shard in shards:
        cursor: Cursor | None = Cursor()
        while cursor is not None:
            page = await shard.page(collection, cursor, limits.BY_QUERY_BATCH, has_json)
            cursor = page.end if page.is_full else None
            for row in page.rows:
                yield row


class LostKeys:
    """Finds the documents whose chosen keys a rename would take away."""

    def __init__(self, shards: Sequence[Shard], order: Order, node_tags: Collection[str]) -> None:
        self._shards = shards
        self._node_tags = node_tags
        self._order = order
        self._prefix = lower(id_prefix(order.collection))
        self._last_number = 0  # The collection is known to have given out the numbers up to this one.

    async def refuse(self, rows: Sequence[Row]) -> None:
        """Raise InvalidArgument for a document with a chosen key, unless the rename's caller has allowed that."""
        if self._order.has_full_ids:
            return
        for row in rows:
            key = row.id[len(self._prefix) :]
            if lower(row.id).startswith(self._prefix) and not await self._is_generated(key):
                raise InvalidArgument(
                    f"rename() keeps the ids, so the key '{key}' would not find '{row.id}' in "
                    f"'{self._order.new_name}', and a put under it would create a second document. If your programs "
                    "use only full ids, and no class with an integer or a UUID as its id, pass full_ids=True. To keep "
                    f"the keys, keep the name, as in db.collection(NewClass, {self._order.collection!r})."
                )

    async def _is_generated(self, key: str) -> bool:
        """Return whether a key has a number and a tag that the database gives out. A put returns its id in full."""
        if (form := _GENERATED_FORM.fullmatch(key)) is None:
            return False
        if len(form["number"]) == _ETAG_DIGIT_COUNT:
            return True
        if not any(may_be_tag_of(node_tag, form["tag"]) for node_tag in self._node_tags):
            return False
        if int(form["number"]) > self._last_number:
            self._last_number = max([await shard.last_number(self._prefix[:-1]) for shard in self._shards])
        return int(form["number"]) <= self._last_number


async def check_keys(shards: Sequence[Shard], order: Order, new_name: str, node_tags: Collection[str]) -> None:
    """Raise InvalidArgument if a rename would take a key away, or give two documents the same one."""
    prefix = lower(id_prefix(new_name))
    owners: dict[bytes, bool] = {}  # by the digest of each key under the new name: whether its id has the prefix

    def note_key(id: str, is_moved: bool) -> None:
        key = lower(id).removeprefix(prefix)
        has_prefix = key != lower(id)
        digest = blake2b(key.encode(), digest_size=16).digest()
        # A document that another node moves meanwhile is seen twice, in the same form.
        if owners.get(digest, has_prefix) != has_prefix and not key.startswith(prefix):
            raise InvalidArgument(
                f"the documents '{key}' and '{prefix}{key}' would have the same key in '{new_name}'. Delete one of "
                "them, or give it another id with step.move() in a migration."
            )
        if is_moved:
            owners[digest] = has_prefix

    lost_keys = LostKeys(shards, order, node_tags)
    async for row in _rows_of(shards, order.collection, has_json=False):
        await lost_keys.refuse([row])
        note_key(row.id, is_moved=True)
    async for row in _rows_of(shards, new_name, has_json=False):
        note_key(row.id, is_moved=False)


async def refuse_duplicates(shards: Sequence[Shard], rule: UniqueRule) -> None:
    """Raise DuplicateValue if two documents break a rule. The writer of a shard knows only its own."""
    owners: dict[bytes, str] = {}  # by the digests of their values
    async for row in _rows_of(shards, rule.collection, has_json=True):
        if (value := value_under(rule, row.json)) is not None:
            owner = owners.setdefault(blake2b(value, digest_size=16).digest(), row.id)
            if lower(owner) != lower(row.id):
                raise duplicate_error(rule, owner, row.id)
