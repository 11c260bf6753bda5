"""A collection: the documents of one kind, as dicts or as the objects of a class."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, Generic, Protocol, TypeVar
from uuid import UUID

import msgspec

from pynori import limits
from pynori.api import queries
from pynori.api.backend import Backend, Command, Connected, Load, Transaction
from pynori.api.batch import Batch
from pynori.api.document import Document, Members, body_of
from pynori.api.models import DICTS, Key, Model, model_of
from pynori.api.names import folded
from pynori.api.records import Stored, Written
from pynori.api.results import Results, fresh_answer, read_answer, received
from pynori.api.watch import Watch
from pynori.documents.numbers import id_prefix
from pynori.errors import (
    ConcurrencyError,
    DocumentDoesNotExist,
    InvalidArgument,
    InvalidJson,
    LimitExceeded,
    with_our_errors,
)

T = TypeVar("T")


class Table(Protocol):
    """A data frame of pandas or Polars, a relation of DuckDB, a table or stream of Arrow."""

    def __arrow_c_stream__(self) -> Any: ...


class Collection(Generic[T]):
    """The documents of one collection, as dicts or as instances of a class. Returned by `Database.collection`.

    A collection never reads or changes documents of another collection. It supports `len(products)`,
    `key in products`, `products[key]` (which raises `KeyError`), and iteration, which streams the documents.

    Attributes:
        name: The collection name.
    """

    def __init__(self, database: Connected, name: str, model: Model[T]) -> None:
        if not name.strip():
            raise InvalidArgument("a collection name must not be empty")
        self.name = name
        self.model = model
        self._database = database
        self._backend = database.backend
        self._read = database.backend.reader(None)
        self._prefix = id_prefix(name)

    def __repr__(self) -> str:
        return f"Collection({self.name!r})"

    def id_of(self, key: Key) -> str:
        """Return the full id for a key, such as `"products/7"` for `7`."""
        if isinstance(key, str):
            return key
        if isinstance(key, bool) or not (isinstance(key, UUID) or hasattr(key, "__index__")):
            raise InvalidArgument(f"an id must be a string, an integer or a UUID, got {key!r:.60}")
        return f"{self._prefix}{key}"

    def holds(self, stored: Stored) -> bool:
        return folded(stored.collection) == folded(self.name)

    # ---- reads

    def get(self, id: Key) -> T | None:
        """Return the object with this id, or `None`.

        Raises:
            DocumentDoesNotFit: The stored document is not valid for the class.
        """
        return self._object_of(self._read(self.id_of(id)))

    def get_many(self, ids: Iterable[Key]) -> list[T | None]:
        """Return the objects with these ids, in order, from one snapshot. A missing document gives `None`."""
        wanted = [self.id_of(each) for each in several(ids)]
        load = Load(tuple({folded(id): id for id in wanted}.values()))
        stored = map(received, read_answer(self._backend.ask([load])[0]).results) if wanted else ()
        found = {folded(each.id): each for each in stored if each is not None}
        return [self._object_of(found.get(folded(id))) for id in wanted]

    def _object_of(self, stored: Stored | None) -> T | None:
        return self.model.read(stored) if stored is not None and self.holds(stored) else None

    def __getitem__(self, id: Key) -> T:
        """As `get`. Raises: KeyError."""
        found = self.get(id)
        if found is None:
            raise KeyError(id)
        return found

    def __contains__(self, id: Key) -> bool:
        stored = self._backend.head(self.id_of(id))
        return stored is not None and self.holds(stored)

    def __len__(self) -> int:
        return sum(count for name, count in self._backend.collections().items() if folded(name) == folded(self.name))

    @with_our_errors
    def __iter__(self) -> Iterator[T]:
        """All objects of this moment, a few in memory at a time."""
        return self._backend.scan(None, self.name, "", 0, None, False).of(self.model.read).keeping(self._database)

    def query(self, condition: str = "", /, **parameters: Any) -> Results[T]:
        """Run an RQL query on this collection.

        Example: `products.query("price > $least order by name limit 5", least=10)`.

        Args:
            condition: The `where` condition, followed by any other clauses. Omit it to return all documents.
            parameters: The values of the `$name` parameters.

        Raises:
            InvalidQuery: The query is malformed, or does not use one of the parameters.
            RequestTimeout: The index did not catch up within the timeout.
        """
        return self._query(condition, parameters, None)

    def count(self, condition: str = "", /, **parameters: Any) -> int:
        """Return the number of documents that match an RQL condition. The arguments are those of `query`."""
        return self._query(condition, parameters, 0).total

    def _query(self, condition: str, parameters: dict[str, Any], page_size: int | None) -> Results[T]:
        options = self._database.options
        request = queries.request(queries.over(self.name, condition), parameters, options, page_size)
        (text,) = self._backend.ask([request])
        return Results(fresh_answer(text, options), self.model.read, self.model.names)

    def watch(self, *, since: str | None = None, timeout: float | None = None) -> Watch[T]:
        """Return a change feed for this collection. The arguments are those of `Database.watch`."""
        return Watch(self._database, self.name, self.model, since, timeout)

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        return self.query().__arrow_c_stream__(requested_schema)

    def _repr_html_(self) -> str:
        return self._query("", {}, limits.TABLE_ROWS_SHOWN)._repr_html_()

    # ---- writes

    def put(
        self, value: T | Mapping[str, Any], *, id: Key | None = None, expected_change_vector: str | None = None,
        batch: Batch | None = None,
    ) -> str:  # fmt: skip
        """Create or replace a document, and return its id.

        Args:
            value: The object to store. If its class has an `id` field, the field receives the id.
            id: The id. By default the object's own id is used, or a new one is generated.
            expected_change_vector: Write only if the stored document has this change vector.
            batch: Add the write to this batch instead of committing it now.

        Raises:
            DocumentDoesNotFit: The value is not valid for the class.
            ConcurrencyError: The document does not have the expected change vector.
        """
        members = self.model.members(value)
        whole_id = self.id_for(value, id)
        body = self.body_for(value, members, whole_id)
        if batch is None:
            return self._backend.put(whole_id, body, expected_change_vector).id
        batch.add(Command(whole_id, body, expected_change_vector))
        return whole_id

    def id_for(self, value: Any, key: Key | None) -> str:
        """The id under which a value is to be stored."""
        if key is None:
            key = self.model.key_of(value, self.name)
        elif not isinstance(key, str) and (own := self.model.fixed_key_of(value)) not in (None, key):
            # It would be read with its own id, and its next put would replace that document.
            raise InvalidArgument(f"the id must match the object's own id {own}, got {key}")
        if key is None or key == "":
            return self._backend.new_ids(self._prefix, 1)[0]
        id = self.id_of(key)
        return self._backend.new_ids(id, 1)[0] if id.endswith("/") else id

    def body_for(self, value: Any, members: Members, id: str) -> bytes:
        self.model.note_id(value, members, id)
        return body_of(members, self.name)

    def put_many(self, values: Iterable[T | Mapping[str, Any]] | Table, *, id: str | None = None) -> list[str]:
        """Store many objects, or the rows of a data frame, and return their ids.

        The documents are written in several transactions. If the call fails, a note on the exception says how many
        rows were stored.

        Args:
            values: An iterable of objects, or a pandas, Polars, DuckDB or Arrow table.
            id: The column that contains the ids. A value without a slash gets the collection's prefix.
        """
        if isinstance(values, str | bytes | Mapping):
            raise InvalidArgument(
                f"put_many() expects an iterable of objects or a table, got a {type(values).__name__}"
            )
        rows: Iterator[Any]
        if hasattr(values, "__arrow_c_stream__") and not isinstance(values, Results | Collection):
            from pynori.api.arrow import rows_of

            rows = rows_of(values)
        else:
            rows = iter(values)
        ids: list[str] = []
        while part := list(islice(rows, limits.PUT_MANY_DOCUMENTS)):
            self._put_part(part, id, ids)
        return ids

    def _put_part(self, values: list[Any], column: str | None, stored: list[str]) -> None:
        """Store values, and add their ids to `stored`."""
        row = first_row = len(stored)
        try:
            keyed = []
            for value in values:
                row += 1
                members = self.model.members(value)
                key = self.model.key_of(value, self.name) if column is None else self._key_in(members, column)
                keyed.append((value, members, key))
            new_ids = iter(self._backend.new_ids(self._prefix, sum(key is None for _, _, key in keyed)))
            transaction = Transaction()
            for row, (value, members, key) in enumerate(keyed, first_row + 1):
                id = next(new_ids) if key is None else self.id_of(key)
                transaction.add(Command(id, self.body_for(value, members, id)))
                if transaction.native.size_bytes > limits.PUT_MANY_SIZE_BYTES or row == first_row + len(values):
                    stored += [each.id for each in self._backend.write(transaction)]
                    transaction = Transaction()
        except (InvalidArgument, InvalidJson, LimitExceeded) as error:
            error.add_note(f"This is row {row:,}, counted from 1. The first {len(stored):,} rows are stored.")
            raise

    def _key_in(self, members: Members, column: str) -> str:
        key = msgspec.json.decode(members.get(column, b"null"))
        if key is None or key == "":
            raise InvalidArgument(f"each row must have an id in the column '{column}', got an empty value")
        if not isinstance(key, str):
            return self.id_of(key)
        if key.endswith("/"):
            raise InvalidArgument(f"the id must not end with a slash, got {key!r:.60}")
        if "/" not in key:
            return self._prefix + key
        if column in ("id", "@id"):
            del members[column]  # the column that the table of a query has for ids
        return key

    def update(self, id: Key, change: Callable[[T], object] | None = None, /, **fields: Any) -> T:
        """Change part of a document atomically, and return the updated object.

        If another write intervenes, the document is read and changed again, so `change` may be called more than once.

        Args:
            id: The document id.
            change: A function that modifies the object in place or returns a new one.
            fields: New field values.

        Raises:
            DocumentDoesNotExist: There is no such document in this collection.
            DocumentDoesNotFit: The result is not valid for the class.
        """
        values: list[T] = []

        def changed(stored: Stored) -> bytes:
            if not self.holds(stored):
                raise DocumentDoesNotExist(f"document '{stored.id}' does not exist in {self.name}")
            value: Any = self.model.with_fields(self.model.read(stored), fields)
            parts = [] if change is None else _dicts_within(value)
            returned: Any = None if change is None else change(value)
            if isinstance(returned, dict) and any(each is returned for each in parts + _dicts_within(value)):
                raise InvalidArgument(
                    "an update function must return None or the new object, got a part of the document. "
                    "pop() and setdefault() return such parts; call them in a function that returns None."
                )
            if isinstance(returned, Mapping if self.model is DICTS else type(value)):
                value = returned
            elif returned is not None:
                raise InvalidArgument(f"an update function must return None or the new object, got {returned!r:.60}")
            values[:] = [value]
            return self.body_for(value, self.model.over(self.model.members(value), stored), stored.id)

        written = update(self._backend, self.id_of(id), changed)
        if isinstance(values[0], Document):
            values[0].note(written)
        return values[0]

    def delete(self, id: Key, *, expected_change_vector: str | None = None, batch: Batch | None = None) -> bool:
        """Delete a document, and return whether it existed. The keywords are those of `put`."""
        command = Command(self.id_of(id), None, expected_change_vector)
        stored = self._backend.head(command.id)
        if stored is not None and not self.holds(stored):
            return False
        if batch is None:
            is_needed = stored is not None or expected_change_vector is not None
            return is_needed and self._backend.write(Transaction([command]))[0].deleted
        batch.add(command)
        return stored is not None


def _dicts_within(value: Any) -> list[Any]:
    """The dicts inside a dict, at any depth."""
    found: dict[int, Any] = {}
    waiting = list(value.values()) if isinstance(value, dict) else []
    while waiting:
        if isinstance(each := waiting.pop(), dict | list) and id(each) not in found:
            found[id(each)] = each
            waiting += each.values() if isinstance(each, dict) else each
    return [each for each in found.values() if isinstance(each, dict)]


def collection_of(database: Connected, kind: str | type[Any], name: str | None = None) -> Collection[Any]:
    """See `Database.collection`."""
    if isinstance(kind, str):
        if name is not None:
            raise InvalidArgument(f"the class must come before the name, as in collection(Product, {kind!r})")
        return Collection(database, kind, DICTS)
    model = model_of(kind)
    return Collection(database, name or model.collection or "", model)


def several(ids: Iterable[Key]) -> Iterable[Key]:
    if isinstance(ids, str):
        raise InvalidArgument(f"get_many() expects a list of ids, got the string {ids!r:.60}")
    return ids


def update(backend: Backend, id: str, changed: Callable[[Stored], bytes]) -> Written:
    """Write what `changed` makes of a document, unless another write comes between: then try again."""
    for tries_left in reversed(range(limits.UPDATE_TRIES_MAX)):
        stored = backend.read_latest(id)
        if stored is None:
            raise DocumentDoesNotExist(f"document '{id}' does not exist")
        body = changed(stored)
        try:
            return backend.put(id, body, stored.change_vector)
        except ConcurrencyError:
            if not tries_left:
                raise
    raise AssertionError("the last try returns or raises")
