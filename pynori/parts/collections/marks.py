"""A *mark* is a document that counts what an operation has written, in the same transactions.

That of a rename also tells a later call that the documents under the new name are those of the old one.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from pynori_core.documents import Batch

from pynori.documents.collection_names import MIGRATIONS, forwarding_id, record_id
from pynori.documents.collection_operations import Order
from pynori.documents.database import Database
from pynori.documents.operation_marks import DROPS, MARK_PREFIXES, MarkBody, read_mark, rename_mark_id
from pynori.errors import InvalidArgument, with_our_errors
from pynori.parts.collections.contents import Row, Shard
from pynori.text.filters import lower


class Mark(msgspec.Struct, frozen=True):
    """The mark of an order, as it was read."""

    order: Order
    change_vector: str = ""  # "": it does not exist
    is_own: bool = False  # This very operation has written it.
    count: int = 0

    @classmethod
    async def read(cls, database: Database, order: Order) -> Mark:
        stored = await database.fetch(_id_of(order))
        if stored is None:
            return cls(order)
        body = read_mark(stored.json)
        is_own = body.operation == order.id
        return cls(order, stored.change_vector, is_own, body.count if is_own else 0)

    @with_our_errors
    def expect(self, batch: Batch) -> None:
        batch.check(_id_of(self.order), self.change_vector)

    @with_our_errors
    def advance(self, batch: Batch, count: int) -> None:
        """Have a batch add to the count, if the mark is unchanged. The first of a rename also leaves a forwarding."""
        order = self.order
        body = MarkBody(list(map(lower, order.names)), order.id, self.count + count)
        batch.put(_id_of(order), _document(msgspec.to_builtins(body)), self.change_vector)
        if order.new_name is not None and not self.is_own:
            batch.put(forwarding_id(order.collection), _document({"To": order.new_name}))
            batch.delete(forwarding_id(order.new_name))


async def marks_naming(shards: Sequence[Shard], collection: str) -> list[Row]:
    """Return the marks of the drops of a collection, and of the renames from and to its name."""
    rows = [row for shard in shards for prefix in MARK_PREFIXES for row in await shard.by_prefix(prefix)]
    return [row for row in rows if lower(collection) in read_mark(row.json).names]


async def refuse_other_rename(shards: Sequence[Shard], order: Order) -> None:
    """Raise InvalidArgument if a rename would carry off one half of another, which has failed. It may undo that one."""
    for row in await marks_naming(shards, order.collection):
        names = read_mark(row.json).names
        if len(names) == len(order.names) and set(names) != set(map(lower, order.names)):
            old_name, new_name = names
            raise InvalidArgument(
                f"the rename of '{old_name}' to '{new_name}' has failed halfway. First complete it by calling it "
                f"again, or undo it by renaming '{new_name}' to '{old_name}' with merge=True."
            )


@with_our_errors
def batch_of_stops(marks: Sequence[Row]) -> Batch:
    """Return the puts that take the operation out of some marks, so that the database can be copied again."""
    batch = Batch()
    for row in marks:
        batch.put(row.id, _document({"Names": read_mark(row.json).names}), row.change_vector)
    return batch


def _id_of(order: Order) -> str:
    if order.new_name is None:
        return record_id(DROPS, order.id)
    return rename_mark_id(order.collection, order.new_name)


def _document(members: dict[str, object]) -> bytes:
    return msgspec.json.encode(members | {"@metadata": {"@collection": MIGRATIONS}})
