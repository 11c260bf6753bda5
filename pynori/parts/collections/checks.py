"""The checks of a rename that read all documents of a collection, in every shard."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from hashlib import blake2b

from pynori import limits
from pynori.documents.collection_operations import Order
from pynori.documents.numbers import id_prefix
from pynori.documents.prefixes import has_prefix
from pynori.documents.unique_rules import UniqueRule, value_under
from pynori.errors import InvalidArgument
from pynori.parts.collections.contents import Cursor, Row, Shard, duplicate_error
from pynori.text.filters import lower


async def _rows_of(shards: Sequence[Shard], collection: str, has_json: bool) -> AsyncIterator[Row]:
    for shard in shards:
        cursor: Cursor | None = Cursor()
        while cursor is not None:
            page = await shard.page(collection, cursor, limits.BY_QUERY_BATCH, has_json)
            cursor = page.end if page.is_full else None
            for row in page.rows:
                yield row


def refuse_lost_keys(order: Order, rows: Iterable[Row]) -> None:
    """Raise InvalidArgument if a rename would take the key of a document away, unless its caller has allowed that."""
    if order.has_full_ids:
        return
    prefix = id_prefix(order.collection)
    for row in rows:
        if has_prefix(prefix, row.id):
            raise InvalidArgument(
                f"rename() keeps the ids, so '{row.id}' would lose its key in '{order.new_name}', and a put under that "
                "key would create a second document. If your programs and URLs use only full ids, and no class has an "
                "integer or a UUID as its id, pass full_ids=True. To keep the keys, keep the name, as in "
                f"db.collection(NewClass, {order.collection!r})."
            )


async def check_keys(shards: Sequence[Shard], order: Order, new_name: str) -> None:
    """Raise InvalidArgument if a rename would take a key away, or give two documents the same one."""
    prefix = lower(id_prefix(new_name))
    owners: dict[bytes, bool] = {}  # by the digest of each key under the new name: whether its id has the prefix

    def note_key(id: str, is_moved: bool) -> None:
        key = lower(id).removeprefix(prefix)
        is_prefixed = key != lower(id)
        digest = blake2b(key.encode(), digest_size=16).digest()
        # A document that another node moves meanwhile is seen twice, in the same form.
        if owners.get(digest, is_prefixed) != is_prefixed and not key.startswith(prefix):
            raise InvalidArgument(
                f"the documents '{key}' and '{prefix}{key}' would have the same key in '{new_name}'. Delete one of "
                "them, or give it another id with step.move() in a migration."
            )
        if is_moved:
            owners[digest] = is_prefixed

    async for row in _rows_of(shards, order.collection, has_json=False):
        refuse_lost_keys(order, [row])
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
