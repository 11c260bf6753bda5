"""`Collection`, the public class for the documents of one collection, as dicts or as the objects of a class.

Most methods validate their arguments and delegate. `Model` (`models.py`) converts between objects and JSON. `Documents`
(`documents.py`) resolves keys to ids, and reads and updates documents. Larger features have modules of their own, which
are imported at their first use to keep start-up fast.

*Members* are the properties of a document, most of them as JSON text.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Protocol, cast

from msgspec.structs import replace

from pynori import limits
from pynori.api import edits, frameworks, keys, queries, twins
from pynori.api.backend import Amounts, Command, Transaction, incremented, validate_id
from pynori.api.batch import Batch
from pynori.api.catalog import index_of
from pynori.api.connected import Connected, running_transactions
from pynori.api.document import METADATA, Document, Members, decode, members_of, set_ttl
from pynori.api.documents import Documents
from pynori.api.former_names import FormerNames, has_former_names
from pynori.api.increments import add_amounts, check_amounts, decode_exactly, has_long_number
from pynori.api.keys import Key, is_same_id
from pynori.api.mapping import shapes
from pynori.api.models import DICTS, Model, model_of
from pynori.api.names import folded, is_possible_id
from pynori.api.records import ReceivedDocument
from pynori.api.results import Results
from pynori.api.shield import shielded
from pynori.api.snapshot import Scan
from pynori.api.tracing import trace_if_wanted
from pynori.api.unique import Duplicates, RuleFields, Unique, bare_rule_of, duplicates_under, rule_of, rules_on
from pynori.api.watch import Watch
from pynori.api.write_order import ordered
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import (
    AlreadyExists,
    ConcurrencyError,
    Conflict,
    DocumentDoesNotFit,
    InvalidArgument,
    KeyCollision,
    OperationCanceled,
    with_our_errors,
)
from pynori.runtime.time.builtin import import_unfrozen

if TYPE_CHECKING:
    from pynori.api.extensions import Attachments, Counters, Revision, TimeSeries
    from pynori.api.querying.fields import Condition, Field, Fields
    from pynori.api.querying.selection import Match, Selection
    from pynori.api.records import Stored
    from pynori.api.schemas import SchemaReport

_SAFE_ID_LENGTH = limits.ID_SIZE_BYTES_MAX // 4  # This many characters fit into an id, whatever their size in UTF-8.
type UniqueFields = Sequence[RuleFields | Unique] | Unique
type IndexedFields = Sequence[str | Field | Sequence[str | Field]]


class Table(Protocol):
    """A data frame of pandas or Polars, a relation of DuckDB, a table or stream of Arrow."""

    def __arrow_c_stream__(self) -> Any: ...


class Collection[T]:
    """The documents of one collection, as dicts or as instances of a class. Returned by `Database.collection`.

    A collection never reads or changes documents of another collection. It supports `len(products)`,
    `key in products`, `products[key]` (which raises `KeyError`), and iteration, which streams the documents.

    Every `id` argument is an id of this collection such as `"products/1-A"`, or a key: any other string such as
    `"1-A"`, an integer or a UUID. Keys are case-sensitive, and each collection has its own.

    Attributes:
        name: The collection name.
    """

    def __init__(self, database: Connected, name: str, model: Model[T]) -> None:
        if not name.strip():
            raise InvalidArgument("a collection name must not be empty")
        self.name = name
        self.model = model
        self.documents = Documents(database, name, model)
        self._database = database
        self._declared_rules: Sequence[UniqueRule] = ()  # the unique fields that this object was opened with

    def __repr__(self) -> str:
        return f"Collection({self.name!r})"

    def __reduce__(self) -> tuple[Any, ...]:
        kind = self.model.kind if self.model.shapes else dict
        name = self.name if self.model.is_named else None
        return collection_of, (self._database, kind, name, (), (), self.model.declared_base, self.model.subclasses)

    def id_of(self, key: Key) -> str:
        """Return the id for a key, such as `"products/tea"` for `"tea"`. An id with that prefix stays as it is.

        It reads nothing. A stored document may have an id without the prefix, as after a `rename`; use its `id`.
        """
        return self.documents.id_of(key)

    def key_of(self, id: str) -> str:
        """Return the key of an id, such as `"1-A"` for `"products/1-A"`. This is the inverse of `id_of`."""
        return keys.key_of(self.documents.prefix, id)

    # ---- reads

    def get(self, id: Key) -> T | None:
        """Return the object with this id, or `None`.

        Raises:
            DocumentDoesNotFit: The stored document is not valid for the class.
        """
        stored = self.documents.find(id)
        if running_transactions.get():
            self.documents.guard([id], [stored])
        return None if stored is None else self.model.read(stored)

    def get_versioned(self, id: Key) -> tuple[T, str] | None:
        """Return the object and its change vector, for a later write with `expected_change_vector`, or `None`."""
        stored = self.documents.find(id, is_latest=True)
        self.documents.guard([id], [stored])
        return None if stored is None else (self.model.read(stored), stored.change_vector)

    def get_many(self, ids: Iterable[Key]) -> list[T | None]:
        """Return the objects with these ids, in order, from one snapshot. A missing document gives `None`."""
        given_keys = list(several(ids))
        self.documents.guard(given_keys, versions := self.documents.find_many(given_keys))
        return [None if stored is None else self.model.read(stored) for stored in versions]

    def __getitem__(self, id: Key) -> T:
        found = self.get(id)
        if found is None:
            raise KeyError(id)
        return found

    def __contains__(self, id: Key) -> bool:
        stored = self.documents.find(id, is_latest=True)
        self.documents.guard([id], [stored])
        return stored is not None and not self.documents.is_of_relative(stored)

    def __len__(self) -> int:
        if self._database.is_in_transaction() or self.model.is_partial():
            return self.count()
        self._database.guard_scan(self.name)
        counts = self._database.backend.whole_counts(self.name)
        return sum(count for name, count in counts.items() if folded(name) == folded(self.name))

    def __iter__(self) -> Iterator[T]:
        return self.scan()

    @with_our_errors
    def scan(self, *, on_error: Callable[[DocumentDoesNotFit], object] | None = None) -> Iterator[T]:
        """Stream all objects, as iterating over the collection does.

        Args:
            on_error: Skip documents that are not valid for the class, and call this function with each error. The
                error's `document_id` attribute identifies the document.
        """
        self._database.guard_scan(self.name)
        has_relatives = self.model.has_relatives
        scan = self._database.backend.scan(None, self.name, "", 0, None, False)
        if has_relatives:
            scan = Scan(_without(self.documents.is_of_relative, scan.of(lambda stored: stored)), Document.of)
        read = self.model.read
        if on_error is None:
            return scan.of(read).keeping(self._database)
        pairs = scan.of(lambda stored: (stored, read(stored))).keeping(self._database)
        return Scan(_valid(pairs, on_error), lambda pair: pair[1], lambda pair: len(pair[0].json))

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
        return self.documents.query(queries.over(self.name, condition), parameters)

    def count(self, condition: str = "", /, **parameters: Any) -> int:
        """Return the number of documents that match an RQL condition. The arguments are those of `query`."""
        if self.model.is_partial():
            return (self.where(condition, **parameters) if condition else self.where()).count()
        return self.documents.query(queries.over(self.name, condition), parameters, 0).total

    @cached_property
    def fields(self) -> Fields:
        """The fields, for building conditions: `P = products.fields`, then `products.where(P.price < 10)`."""
        from pynori.api.querying.fields import Fields

        return Fields(self.documents.root)

    def where(self, *conditions: Condition | str, **parameters: Any) -> Selection[T]:
        """Select the documents that match all conditions, to read, aggregate, update or delete them.

        Args:
            conditions: Field expressions, or RQL conditions as strings. Without any, all documents are selected.
            parameters: The values of the `$name` parameters in those strings.
        """
        frameworks.refuse_to_encode(type(everything := self._everything))
        return everything.where(*conditions, **parameters)

    @cached_property
    def _everything(self) -> Selection[T]:
        from pynori.api.querying.selection import Selection

        return Selection(self.documents)

    def nearest(
        self, to: Any, k: int = 10, *, where: Condition | None = None, field: Field | None = None
    ) -> list[Match[T]]:
        """Return the `k` nearest neighbours by cosine similarity, best first, with their scores.

        Args:
            to: A vector, or a string for semantic search, which needs an embedding model.
            k: The number of results.
            where: A condition that the documents must match.
            field: The field with the vectors or strings. Default: the class's only `Vector` field.
        """
        return self.where(*([] if where is None else [where])).nearest(to, k, field=field)

    def search(
        self,
        text: str,
        k: int = 10,
        *,
        field: Field | Sequence[Field],
        language: str | None = None,
        where: Condition | None = None,
        vector_field: Field | None = None,
        vector: Any = None,
        vector_weight: float = 0.5,
    ) -> list[Match[T]]:
        """Return the `k` best documents by a hybrid search, which fuses the ranks by words and by vectors.

        Example: `notes.search("stalling engines", field=P.text, language="english")`.

        Args:
            text: The words to find. Quotes and wildcards have no meaning.
            k: The number of results.
            field: The field with the strings, or a list of such fields.
            language: Match words by their stems in this language, such as `"german"`. Its first use creates an index.
            where: A condition that the documents must match.
            vector_field: The field with the vectors, or with strings for the embedding model. Default: the class's
                `Vector` field, or else the first of `field`.
            vector: The vector of `text`. By default, the embedding model computes it.
            vector_weight: From 0 for words alone, which need no vectors, to 1 for vectors alone.
        """
        return self.where(*([] if where is None else [where])).search(
            text,
            k,
            field=field,
            language=language,
            vector_field=vector_field,
            vector=vector,
            vector_weight=vector_weight,
        )

    def watch(self, *, since: str | None = None, timeout: float | None = None) -> Watch[T]:
        """Return a change feed for this collection. The arguments are those of `Database.watch`."""
        return Watch(self._database, self.name, self.model, since, timeout)

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        return (self.where() if self.model.is_partial() else self.query()).__arrow_c_stream__(requested_schema)

    def _repr_html_(self) -> str:
        if self.model.is_partial():
            return self.where().limit(limits.TABLE_ROWS_SHOWN).all()._repr_html_()
        return self.documents.query(queries.over(self.name, ""), {}, limits.TABLE_ROWS_SHOWN)._repr_html_()

    # ---- writes

    def put(
        self, value: T | Mapping[str, Any], *, id: Key | None = None, expected_change_vector: str | None = None,
        batch: Batch | None = None, ttl: timedelta | float | None = None,
    ) -> str:  # fmt: skip
        """Create or replace a document, and return its id.

        Args:
            value: The object to store. If its class has an `id` field without the key, the field receives the id.
            id: The key or the id. By default the object's own is used, or a new one is generated.
            expected_change_vector: Write only if the stored document has this change vector.
            batch: Add the write to this batch instead of committing it now.
            ttl: Delete the document after this duration, or this many seconds.

        Raises:
            DocumentDoesNotFit: The value is not valid for the class, or would not be read back equal.
            DuplicateValue: Another document has the value of a unique field.
            KeyCollision: Another document has this key, or one that differs only in case.
            ConcurrencyError: The document does not have the expected change vector.
        """
        if (order := self._database.backend.write_order).pending:
            order.admit()
        members = (ttl is None and self.model.usual_text(value)) or self._members(value, ttl)
        key = self.documents.given_key(value, id)
        if batch is None:
            return self._put_by_key(value, members, key, expected_change_vector)
        whole_id = self.documents.prefix if key is None else self.documents.existing_id(key, is_for_put=True)
        return self._put(value, members, whole_id, expected_change_vector, batch)

    def _put_by_key(self, value: Any, members: Members | bytes, key: Key | None, expected: str | None) -> str:
        """Write a value under the id that its key names at the time of the commit, or under a new id."""
        documents = self.documents
        if key is None:
            return self._put(value, members, documents.prefix, expected, None)
        id = documents.id_of(key)
        if (id is key and expected) or not (other_id := documents.other_id_of(key)):
            return self._put(value, members, id, expected, None)
        # The other id is nearly always free, and the writer checks that without a read before it.
        checks = {other_id: ""}
        if len(id) > _SAFE_ID_LENGTH and not is_possible_id(id):  # The key may still be short enough for a bare id.
            [id], checks = documents.places_of([key], reads_all=True)
        for tries_left in reversed(range(limits.UPDATE_TRIES_MAX)):
            if not id.isascii():  # The engine's error would not show the id.
                validate_id(id)
            command = documents.command_for(value, members, id, expected)
            try:
                return self._database.put(command, *checks).id
            except ConcurrencyError as error:
                if not (folded(error.document_id) in map(folded, checks) and tries_left):
                    raise
                [id], checks = documents.places_of([key], reads_all=True)
            except KeyCollision:  # That spelling may be one of the key's own.
                [id], checks = documents.places_of([key], reads_all=True)
                if id == command.id or not tries_left:
                    documents.refuse_other_collection(id)
                    raise
        raise AssertionError("the last try returns or raises")

    def _members(self, value: Any, ttl: timedelta | float | None) -> Members:
        """Return the properties to store for a value. With a `ttl`, add the time at which it expires."""
        members = self.model.members(value)
        if ttl is not None:
            set_ttl(members.setdefault(METADATA, {}), ttl)
        return members

    def _put(
        self,
        value: Any,
        members: Members | bytes,
        id: str,
        expected: str | None,
        batch: Batch | None,
        unused_id: str = "",
    ) -> str:
        """Write a value under `id`, or add the put to `batch`, and return the final id.

        An id that ends with a slash is a prefix, for which a new id is generated. If that one is in use, the next is
        tried. `unused_id` was generated earlier, and is tried first.
        """
        database, is_new = self._database, id.endswith("/")
        tries_left = limits.UPDATE_TRIES_MAX
        while True:
            whole_id = (unused_id or self.documents.new_id(id, batch)) if is_new else id
            unused_id = ""
            if batch is not None and self.model.numbers_ids:
                if is_new and whole_id in batch.chosen_ids:
                    continue
                batch.chosen_ids.add(whole_id)
            version = expected or "" if is_new else expected
            command = self.documents.command_for(value, members, whole_id, version, is_new)
            if batch is not None:
                batch.add(self.documents.with_twin(command), value, is_new and self.model.numbers_ids)
                return whole_id
            try:
                if is_new and self.model.numbers_ids:
                    return twins.write(database, Transaction([self.documents.with_twin(command)]))[0].id
                return database.put(command).id
            except (Conflict, OperationCanceled) as error:
                if is_new:  # The value was not stored, so it must not keep the generated id.
                    self.model.forget_id(value)
                is_taken = is_new and not expected and isinstance(error, ConcurrencyError)
                if not (is_taken and (tries_left := tries_left - 1)):
                    raise

    @ordered("_database")
    def insert(
        self, value: T | Mapping[str, Any], *, id: Key | None = None, ttl: timedelta | float | None = None
    ) -> str:
        """Create a document, never replacing one, and return its id. The arguments are those of `put`.

        Raises:
            AlreadyExists: A document with this id exists, or one with the value of a unique field.
        """
        members = (ttl is None and self.model.usual_text(value)) or self._members(value, ttl)
        key = self.documents.given_key(value, id)
        try:
            return self._put_by_key(value, members, key, "")
        except ConcurrencyError:
            whole_id = self.documents.prefix if key is None else self.documents.existing_id(key)
        if self._database.backend.read_latest(whole_id) is None:  # it was deleted meanwhile
            with suppress(ConcurrencyError):
                return self._put_by_key(value, members, key, "")
        raise AlreadyExists(f"document '{whole_id}' already exists")

    @ordered("_database")
    def upsert(self, value: T | Mapping[str, Any], *, on: RuleFields, ttl: timedelta | float | None = None) -> str:
        """Replace the document that has the same value in a unique field, or create one. Return its id.

        Args:
            value: The object to store.
            on: A field, or a combination of fields, that was declared in `unique`.
            ttl: As for `put`.

        Raises:
            AlreadyExists: No document has the value, and the object's own id names one with another value.
        """
        from pynori.api.upsert import Upsert, upsert_in_database

        wanted = bare_rule_of(self.documents, on)
        members = self._members(value, ttl)
        key = self.documents.given_key(value, None)
        prefix = self.documents.prefix
        new_id = ""
        # The writer would also replace an owner whose key is not an integer, and leave the object without its number.
        needs_number = key is None and self.model.numbers_ids
        needs_owner = needs_number or self.model.needs_class_to_spare
        if self._database.backend.has_one_writer and not running_transactions.get() and not needs_owner:
            new_id = self.documents.new_id(prefix) if key is None else ""
            if (id := upsert_in_database(self.documents, wanted, value, members, key, new_id)) is not None:
                return id
        self._database.declare(self.name)
        entry = self._database.backend.catalog(self.name).entry(self.name)
        rules = rules_on(wanted, entry.rules)
        if not rules:
            raise InvalidArgument(
                f"upsert() needs a unique field, got {on!r}. Pass unique=[{on!r}] to db.collection()."
            )
        upsert = Upsert(self.documents, rules[0], entry.classes, value, members)
        if key is None:
            return upsert.run(lambda: self._put(value, members, prefix, None, None, new_id))
        return upsert.run(lambda: upsert.put_under(key, partial(self._put_by_key, value, members, key)))

    def duplicates(self, on: RuleFields | Unique | None = None) -> list[Duplicates]:
        """Return the groups of documents that share a value which is unique, or is to become so.

        Args:
            on: What to look at, written like one entry of `unique=`. Default: the collection's unique rules, which
                documents can break only if they are older than the rule, or have come by replication.
        """
        entry = self._database.backend.catalog(self.name).entry(self.name)
        if on is not None:
            rules = [rule_of(self.documents, on)]
        else:  # A declaration that has failed takes the place of the stored rule that it would widen.
            pending = [rule for rule in self._declared_rules if rule in self._database.pending_declarations()]
            rules = [*pending, *(rule for rule in entry.rules if not any(map(rule.is_form_of, pending)))]
        rules = [rule.with_later_names(entry.rules) for rule in rules]
        self._database.guard_scan(self.name)
        return duplicates_under(self.documents, rules, are_stored=set(rules) <= set(entry.rules))

    @ordered("_database")
    def put_many(
        self,
        values: Iterable[T | Mapping[str, Any]] | Table,
        *,
        id: str | None = None,
        columns: Sequence[str] | None = None,
        original: Table | None = None,
        overwrite: bool = False,
    ) -> list[str]:
        """Store many objects, or the rows of a data frame, and return their ids.

        The documents are written in several transactions. If the call fails, a note on the exception says how many
        rows were stored. When the row of a table replaces a document, unchanged cells and the metadata keep their
        stored form. A value of an iterator is stored as it was when it was yielded.

        Args:
            values: An iterable of objects, or a pandas, Polars, DuckDB or Arrow table.
            id: The column that contains the keys or ids.
            columns: Write only these columns of a table. With `id`, the documents keep their other fields.
            original: The results, or the table, as you read them. Only the cells that differ from it are written.
            overwrite: Let a table undo other writes and create missing documents, without a warning or an error.

        Raises:
            ConcurrencyError: An edited field does not have the value that was last read or written with `original`,
                or a row's document was deleted.
            DocumentDoesNotExist: With `id` and `columns` alone, a row has no document.
        """
        from pynori.api.bulk import CONTAINERS, BulkPut, capture, is_table

        if isinstance(values, str | bytes | Mapping):
            raise InvalidArgument(f"put_many() expects objects or a table, got a {type(values).__name__}")
        if is_table(values):
            import_unfrozen("pyarrow", "pandas")
            from pynori.api.write_back import put_table

            return put_table(self.documents, values, id, columns, original, overwrite)
        if columns is not None or original is not None:
            raise InvalidArgument(f"columns= and original= need a table, got a {type(values).__name__}")
        is_container = type(values) in CONTAINERS
        objects = cast("Iterable[Any]", values)
        rows = objects if is_container else map(partial(capture, self.documents, id), objects)
        return BulkPut(self.documents, id, None, rows, is_container).run()

    @ordered("_database")
    def update(
        self, id: Key, change: Callable[[T], object] | Mapping[Any, Any] | None = None, /, *,
        expected_change_vector: str | None = None, **fields: Any,
    ) -> T:  # fmt: skip
        """Change part of a document atomically, and return the updated object.

        Only what you change is written; all other fields and the metadata keep their stored form. If another write
        intervenes, the document is read and changed again, so `change` may be called more than once.

        Args:
            id: The document id.
            change: A function that modifies the object in place or returns a new one, or a dict of new values by
                field, also for nested ones: `{P.address.city: "Ulm"}` or `{"address.city": "Ulm"}`.
            expected_change_vector: Write only if the stored document has this change vector.
            fields: New values by name. A value may be computed from the document: `stock=P.stock - 1`.

        Raises:
            DocumentDoesNotExist: There is no such document in this collection.
            DocumentDoesNotFit: The result is not valid for the class.
            ConcurrencyError: The document does not have the expected change vector.
        """
        return self.documents.object_of(*self.documents.update(id, change, fields, expected_change_vector))

    @ordered("_database")
    def increment(self, id: Key, /, **amounts: int | float | Decimal) -> T:
        """Add to numeric fields atomically, and return the updated object: `products.increment(key, stock=-1)`.

        A missing field starts at its default, or at 0.

        Raises:
            DocumentDoesNotExist: There is no such document in this collection.
        """
        fields = {name: self.model.field(name) for name in amounts}
        check_amounts(self.model, amounts)
        kinds = {shapes.sole(field.kind) for field in fields.values()}
        if Decimal in kinds:
            if Any in kinds or {"id", "Id"} & {*amounts}:  # An update would join strings, or take this for the id.
                return self._increment_here(id, amounts)
            return self.update(id, {name: self.fields[name] + amount for name, amount in amounts.items()})
        steps = [(each.name, amounts[name], each.default and each.default()) for name, each in fields.items()]
        if (
            not all(map(self.model.is_plain, fields))
            or any(isinstance(each, Decimal) for each in amounts.values()) or {"id", "Id"} & {*amounts}
        ):  # fmt: skip
            if kinds <= {int, float} and edits.knows_fields(self.model, amounts):
                return self._increment_numbers(id, amounts)
            return self._increment_here(id, amounts)
        self._database.refuse_in_transaction(self.documents.ids_for(id))
        self._database.declare(self.name)
        numbers: Any = [(name, amount.real, default or 0) for name, amount, default in steps]
        self.model.prepare(writes=True)
        if self.documents.may_be_unreadable(id):
            return self._increment_here(id, amounts)
        if (edited := edits.increment(self._database, self.name, self.model, id, numbers)) is not None:
            if edited.written is None:
                raise self.documents.missing(id)
            return self.documents.object_of(edited.written, edited.json)
        stored = self.documents.required(id)
        self.documents.require_readable_key(stored)
        if not self.model.shapes and has_long_number(members_of(stored.json), amounts):
            return self._increment_here(id, amounts)
        return self._increment_without_class(stored, numbers)

    def _increment_numbers(self, id: Key, amounts: Mapping[str, Any]) -> T:
        """Increment in a class with relatives. The writer can do that for the documents of the class itself."""
        sums = {name: self.fields[name] + amount for name, amount in amounts.items()}
        if (edited := self.documents.edit(id, *self.documents.divided(sums))) is None:
            return self._increment_here(id, amounts)
        if edited.written is None:
            raise self.documents.missing(id)
        return self.documents.object_of(edited.written, edited.json)

    def _increment_without_class(self, before: Stored, amounts: Amounts) -> T:
        """Have the backend add to the stored numbers, after making sure that the class can read such a result."""
        if self.model.shapes:
            self.model.read(ReceivedDocument.written(before, incremented(before, amounts)))
        stored = self._database.backend.increment(before.id, self.name, amounts)
        if stored is None or not self.documents.is_in_collection(stored):
            raise self.documents.missing(before.id)
        try:
            return self.model.read(stored)
        except DocumentDoesNotFit as error:
            error.add_note("The increment is stored. Another write has changed the document just before it.")
            raise

    def _increment_here(self, id: Key, amounts: Mapping[str, Any]) -> T:
        """Increment by a read and an update in this process, so that the class validates the result and decimals stay
        exact.
        """

        def attempt() -> T:
            stored = self.documents.required(id)
            value: Any = self.model.read(stored)
            if not self.model.shapes:
                value = decode_exactly(stored.json)
            sums = add_amounts(value, amounts)
            return self.update(stored.id, sums, expected_change_vector=stored.change_vector)

        return self._database.backend.retried(self.id_of(id), attempt)

    @ordered("_database")
    def delete(self, id: Key, *, expected_change_vector: str | None = None, batch: Batch | None = None) -> bool:
        """Delete a document, and return whether it existed. The keywords are those of `put`."""
        self.model.prepare(writes=True)
        has_relatives = self.model.has_relatives
        if batch is None and expected_change_vector is None and not self.model.needs_class_to_spare:
            edited = edits.delete(self._database, self.name, id, spares_marked=has_relatives)
            if edited is not None:
                return edited.match_count > 0
        self.documents.require_own_class(id)
        backend = self._database.backend
        command = Command(
            self.documents.existing_id(id, is_for_write=True), None, expected_change_vector, only_collection=self.name
        )
        stored = backend.head(command.id)
        if stored is not None and folded(stored.collection) != folded(self.name):
            return False
        if stored is not None and not is_same_id(command.id, stored):
            stored = None
        if batch is None:
            self._database.refuse_in_transaction([command.id])
            if stored is None and expected_change_vector is None:
                backend.await_replicas()
                return False
            return backend.write(Transaction([command]))[0].deleted
        batch.add(command)
        return stored is not None

    @ordered("_database")
    def migrate(self, function: Callable[[Document], object], *, name: str | None = None) -> int:
        """Apply a function once to every document of any class, and return how many documents this call changed.

        Progress is recorded in the collection `@migrations`, so an interrupted migration resumes where it stopped,
        and a finished one does nothing. It is safe to call at every start, also from several processes.
        `Database.migrate` adds an order, a dry run and a progress bar.

        Args:
            function: Receives each document as a dict with its stored field names, and modifies it or returns a new
                one. A later migration may complete the result, but a document that was valid for the collection's
                class must stay so.
            name: Identifies the migration. Default: the function's name. If a finished migration had other code,
                or had captured other values, the function is skipped with a warning. Functions from one factory
                have the same default name, so give each its own. Without a name, a function that has finished under
                another name is skipped with a warning too.
        """
        from pynori.api.migrations.calls import migrate_collection
        from pynori.api.migrations.definitions import Migration

        is_named = bool(name)
        if not (name := name or getattr(function, "__name__", "")) or name == "<lambda>" or name.endswith(("/", "|")):
            raise InvalidArgument(f"a migration needs a name, got {name!r}. Pass name= or a named function.")
        return migrate_collection(self.documents, Migration(name, self, function), is_named)

    @ordered("_database")
    def drop(self) -> int:
        """Delete all documents, and return their number. The unique rules and the schema stay.

        Attachments, counters and time series go with their documents. Revisions are treated as in any delete. The
        database finishes the work even if this call is interrupted, and spares documents that are written meanwhile.

        Raises:
            InvalidArgument: The class stands for only a part of the collection, as a subclass does.
        """
        from pynori.api import renaming

        return renaming.drop(self.documents)

    @ordered("_database")
    def rename(self, name: str, *, merge: bool = False, full_ids: bool = False) -> int:
        """Move all documents to a collection of another name, and return their number.

        They keep their ids, attachments, counters, time series and revisions. Unique rules and the schema follow.
        Each document moves atomically, and the database finishes the work even if this call is interrupted. This object
        keeps the old name. Keys such as `7` or `"1-A"` stop finding them, which `full_ids=True` has to confirm.

        Raises:
            AlreadyExists: The other collection has documents. Pass `merge=True` to add to them.
            InvalidArgument: A document would lose its key, or get that of another. Or a static index, a subscription or
                a task names this collection.
        """
        from pynori.api import renaming

        return renaming.rename(self.documents, name, merge=merge, full_ids=full_ids)

    # ---- attachments, counters, time series and revisions

    def attachments(self, id: Key) -> Attachments:
        """Return the files attached to a document."""
        from pynori.api.extensions import Attachments

        return Attachments(self.documents, id)

    def counters(self, id: Key) -> Counters:
        """Return the counters of a document."""
        from pynori.api.extensions import Counters

        return Counters(self.documents, id)

    def series(self, id: Key, name: str) -> TimeSeries:
        """Return a time series of a document. It exists as soon as it has an entry."""
        from pynori.api.extensions import TimeSeries

        return TimeSeries(self.documents, id, name)

    @shielded("_database")
    def keep_revisions(self, count: int | None = None, *, age: timedelta | None = None) -> None:
        """Record a revision at every write to this collection from now on. The setting is stored in the database.

        Args:
            count: Keep at least this many revisions of each document. 0 without `age` stops recording.
            age: Keep a version for so long after it was replaced. Without `count` and `age`, all are kept.
        """
        if age is not None and not (isinstance(age, timedelta) and age >= timedelta(0)):
            raise InvalidArgument(f"age must be a timedelta that is not negative, got {age!r:.60}")
        rule = {
            "Disabled": count == 0 and age is None, "MinimumRevisionsToKeep": count or None,
            "MinimumRevisionAgeToKeep": None if age is None else f"{age.days}.{timedelta(0, age.seconds)!s:0>8}",
        }  # fmt: skip
        operations = self._database.backend.operations
        known = operations.configuration("Revisions") or {}
        others = {
            name: each for name, each in (known.get("Collections") or {}).items() if folded(name) != folded(self.name)
        }
        whole = {"Default": known.get("Default"), "Collections": others | {self.name: rule}}
        operations.configure("Revisions", whole | {"OnlyCollection": self.name})

    @shielded("_database")
    def set_schema(self, schema: Mapping[str, Any] | str | type | None = None) -> None:
        """Refuse, with `SchemaViolation`, every later write that does not fit a JSON Schema, from any program.

        The schema is stored in the database. Stored documents are not checked; see `check_schema`.

        Args:
            schema: A JSON Schema as a mapping or as JSON, or a class to derive one from. The default is the class of
                the collection.
        """
        from pynori.api import schemas

        text = schemas.schema_text(self._own_class() if schema is None else schema)
        schemas.store(self._database.backend.operations, self.name, text)

    def schema(self) -> dict[str, Any] | None:
        """Return the JSON Schema of the collection, or None if it has none."""
        from pynori.api import schemas

        text = schemas.stored_text(self._database.backend.operations, self.name)
        return None if text is None else dict(decode(text.encode()))

    @shielded("_database")
    def remove_schema(self) -> None:
        """Accept any document again."""
        from pynori.api import schemas

        schemas.store(self._database.backend.operations, self.name, None)

    def check_schema(
        self,
        schema: Mapping[str, Any] | str | type | None = None,
        *,
        errors_max: int = limits.SCHEMA_REPORT_ERRORS,
        limit: int | None = None,
        start_etag: int = 0,
    ) -> SchemaReport:
        """Find the stored documents that do not fit a schema. Nothing is changed.

        Args:
            schema: As for `set_schema`. The default is the stored schema, or else that of the collection's class.
            errors_max: List at most this many documents. All are counted.
            limit: Stop after this many documents.
            start_etag: Begin with this etag. To continue a report, pass its `last_etag + 1`.
        """
        from pynori.api import schemas

        operations = self._database.backend.operations
        if schema is None:
            schema = schemas.stored_text(operations, self.name) or self._own_class()
        return schemas.report(operations, self.name, schemas.schema_text(schema), errors_max, limit, start_etag)

    def _own_class(self) -> Any:
        if not self.model.shapes:
            raise InvalidArgument(f"collection '{self.name}' has no class to derive a schema from. Pass a schema.")
        return self.model.kind

    def revisions(self, id: Key, *, skip: int = 0, limit: int = 100) -> list[Revision[T]]:
        """Return the revisions of a document, newest first. They remain available after it is deleted."""
        from pynori.api.extensions import Revision

        if skip < 0 or limit < 0:
            raise InvalidArgument(f"skip and limit must not be negative, got {skip} and {limit}")
        for each in self.documents.ids_for(id):
            found = list(map(ReceivedDocument.of, self._database.backend.operations.revisions(each, skip, limit)))
            names = {folded(self.name)}
            if not all(map(self.documents.is_in_collection, found)):
                from pynori.api.renaming import former_collections

                names = former_collections(self.documents, each)
            if own := [one for one in found if folded(one.collection) in names and is_same_id(each, one)]:
                # A revision from before a move must not be read with the key that it had in its former collection.
                own = [replace(one, collection=self.name) for one in own] if self.model.shapes else own
                values = (None if "DeleteRevision" in one.flags else self.model.read(one) for one in own)
                return [
                    Revision(value, one.change_vector, one.last_modified)
                    for value, one in zip(values, own, strict=True)
                ]
        return []


def _without(is_left_out: Callable[[Stored], bool], scan: Scan[Stored]) -> Generator[Stored]:
    with scan:
        for stored in scan:
            with suppress(DocumentDoesNotFit):  # Reading it raises that again, without ending the scan.
                if is_left_out(stored):
                    continue
            yield stored


def _valid[T](objects: Iterator[T], on_error: Callable[[DocumentDoesNotFit], object]) -> Generator[T]:
    """Yield the objects of a scan, and pass the error of each document that does not fit its class to `on_error`."""
    while True:
        try:
            value = next(objects)
        except StopIteration:
            return
        except DocumentDoesNotFit as error:
            on_error(error)
        else:
            yield value


def collection_of(
    database: Connected,
    kind: Any,
    name: str | None = None,
    unique: UniqueFields = (),
    indexes: IndexedFields = (),
    base: type[Any] | None = None,
    subclasses: Iterable[type[Any]] = (),
) -> Collection[Any]:
    """Build a collection and record its declarations. `Database.collection` describes the arguments."""
    if isinstance(kind, str):
        if name is not None:
            raise InvalidArgument(f"the class must come before the name, as in collection(Product, {kind!r})")
        if base is not None or subclasses:
            raise InvalidArgument(f"base= and subclasses= need a class, as in collection(Admin, {kind!r}, base=User)")
        made = Collection(database, str.__str__(kind), DICTS)
    else:
        model = model_of(kind)
        placed = database.classes.model_in(model, name, base, subclasses)
        made = Collection(database, name or model.collection or "", placed)
    if indexes:
        listed = [indexes] if isinstance(indexes, str) else indexes
        database.note_declarations([index_of(made.documents, entry) for entry in listed])
    if unique:
        entries = [unique] if isinstance(unique, str | Unique) else unique
        rules = [rule_of(made.documents, entry) for entry in entries]
        made._declared_rules = rules
        database.note_declaring_model([rule for rule in rules if rule.is_interpreted], made.model)
        database.note_declarations(rules)
    if has_former_names(made.model) and (names := FormerNames(made.name, made.model)) not in database.declarations:
        database.note_declarations([names])
    frameworks.refuse_to_encode(Collection)
    trace_if_wanted()
    return made


def home_of(database: Connected, kind: Any) -> Collection[Any]:
    """Return the collection of a name or of a class alone. Raises InvalidArgument if several are possible."""
    return collection_of(database, kind, None if isinstance(kind, str) else database.classes.homes.name_of(kind))


def several(ids: Iterable[Key]) -> Iterable[Key]:
    """Return the ids unchanged. Raise InvalidArgument for a string, which would be taken for a list of characters."""
    if isinstance(ids, str):
        raise InvalidArgument(f"get_many() expects a list of ids, got the string {ids!r:.60}")
    return ids
