"""`Results`, which a query returns.

`Results` is both a sequence of objects and a table. It keeps each result as undecoded JSON, and builds the objects, or
the table's columns, only when they are first used.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, TypedDict, TypeVar, cast, get_args, overload

import msgspec

from pynori import limits
from pynori.api import frameworks
from pynori.api.document import Document, decode
from pynori.api.homes import NO_HOMES
from pynori.api.keys import Key, ids_for, is_same_id
from pynori.api.mapping.decimals import has_decimals, read_exactly
from pynori.api.models import Model, model_of
from pynori.api.names import folded
from pynori.api.options import Options
from pynori.api.records import Answer as Answer
from pynori.api.records import ReceivedDocument, Response, Stored, metadata_of
from pynori.api.records import read_answer as read_answer
from pynori.documents.numbers import id_prefix
from pynori.errors import DocumentDoesNotFit, InvalidArgument, RequestTimeout
from pynori.runtime.time.builtin import import_unfrozen

if TYPE_CHECKING:
    import pandas
    from numpy.typing import NDArray

Other = TypeVar("Other")


def fresh_answer(response: Response, options: Options) -> Answer:
    """Parse the response to a query. Raises RequestTimeout if its index was stale and the options do not allow that."""
    answer = read_answer(response)
    if answer.is_stale and not options.allow_stale:
        raise stale_index_error(answer.index_name, options)
    return answer


def stale_index_error(name: str | None, options: Options) -> RequestTimeout:
    return RequestTimeout(
        f"the index '{name}' is still stale after {options.timeout:g} s. Retry, or open the database with a longer "
        "timeout or with allow_stale=True."
    )


def received(text: msgspec.Raw) -> ReceivedDocument | None:
    """Return one document of a response, or None for the null that stands for a missing one."""
    return None if len(text) == len(b"null") else ReceivedDocument.of(text)


def _read_as(kind: type[Any], stored: Stored) -> Any:
    return model_of(kind).read(stored)


class _Rows[T]:
    """The objects of some results, built at their first use.

    `read` builds the object of a whole document, and `read_part` that of a projection or a group.
    """

    def __init__(self, texts: list[msgspec.Raw], read: Callable[[Stored], T]) -> None:
        self._texts = texts
        self.read = read
        self.read_part: Callable[[Stored], Any] = Document.of

    @cached_property
    def objects(self) -> list[T]:
        rows: Sequence[msgspec.Raw] = self._texts
        if not isinstance(rows, list) and self.read_part == Document.of:
            from pynori.api.column_documents import documents_of
            from pynori.api.column_rows import ColumnRows

            if isinstance(rows, ColumnRows):
                return cast("list[T]", documents_of(rows))
        return [self.object_of(text) for text in self._texts]

    def object_of(self, text: msgspec.Raw) -> T:
        metadata = metadata_of(text)
        read = self.read if metadata.id and not metadata.is_projection else self.read_part
        value: T = read(ReceivedDocument.of(text, metadata))
        return value


class _IndexName(str):
    """The value of `Results.index`: a string with the index's name, which can also be called like `list.index`."""

    rows: _Rows[Any]

    def __call__(self, value: object, *bounds: int) -> int:
        return self.rows.objects.index(value, *bounds)

    def __reduce__(self) -> tuple[Any, ...]:
        return str, (str.__str__(self),)


class Results[T]:
    """The results of a query: a read-only sequence held in memory, and an Arrow table for data frame libraries.

    The rows of a `select` are dicts; `of` converts them to a class.
    """

    _rql = ""
    _selected_kinds: dict[str, Any] | None = None  # of each column of a `select` that has decimals
    _found: tuple[str, Sequence[Stored]] | None = None  # the arguments of `_of_find` from which `_answer` is made
    model: Model[Any] | None = None  # that of the collection, which knows the class of unmarked documents
    homes = NO_HOMES  # where `related` looks for keys
    count_ahead: Callable[[], object] | None = None  # Computes `total` in advance, for the asyncio API.
    # A session puts its own objects here.
    read_related: Callable[[type[Any], Stored], Any] = staticmethod(_read_as)

    def __init__(self, answer: Answer, read: Callable[[Stored], T], kind: Any = Any, rql: str = "") -> None:
        """`read` builds the object of a whole document. `kind` is its class, which decides the types of a table's
        columns. `rql` is the query, if the program has written it.
        """
        frameworks.encode_as_list(Results)
        self._answer = answer
        self._rows = _Rows(answer.results, read)
        self._kind = kind
        self._rql = rql

    @classmethod
    def _of_find(cls, model: Model[T], collection: str, versions: Sequence[Stored], objects: list[T]) -> Results[T]:
        """Return the results of a find, whose objects are built. Most programs never need their JSON."""
        frameworks.encode_as_list(Results)
        results = cls.__new__(cls)
        results._found = collection, versions
        results._rows = _Rows([], model.read)
        results._rows.objects = objects
        results._kind = model.kind
        results.model = model
        return results

    @cached_property
    def _answer(self) -> Answer:
        assert self._found is not None
        collection, versions = self._found
        return Answer([msgspec.Raw(stored.json) for stored in versions], {}, len(versions), f"find/{collection}")

    @cached_property
    def index(self) -> _IndexName:
        """The name of the index that was used. `index(value)` also finds a position, as in a list."""
        name = _IndexName(self._answer.index_name or "")
        name.rows = self._rows
        return name

    @cached_property
    def is_stale(self) -> bool:
        """Whether the index was missing some writes. This requires `allow_stale=True`."""
        return self._answer.is_stale

    @cached_property
    def highlightings(self) -> dict[str, Any]:
        """The output of `include highlight(...)`."""
        return self._answer.highlightings or {}

    @cached_property
    def explanations(self) -> dict[str, Any]:
        """The output of `include explanations()`."""
        return self._answer.explanations or {}

    @cached_property
    def timings(self) -> dict[str, Any]:
        """The output of `include timings()`."""
        return self._answer.timings or {}

    @cached_property
    def _count(self) -> Callable[[], int]:
        return partial(int, self._answer.total_results)

    @cached_property
    def total(self) -> int:
        """The number of matches, ignoring `limit` and `offset`.

        If over 1,000 candidates follow the page of a selection, they may be counted only at the first access. The
        asyncio form does that in advance, unless the program has not used the total of such a query.
        """
        return self._count()

    def count_later(self, count: Callable[[], int], count_ahead: Callable[[], object] | None = None) -> None:
        self._count = count
        self.count_ahead = count_ahead

    def __getstate__(self) -> dict[str, Any]:
        """A copy has its total, and needs no database."""
        state = {"_answer": self._answer, **vars(self)}
        state.pop("_found", None)
        return state | {"_count": partial(int, self.total), "count_ahead": None, "read_related": _read_as}

    def know(self, objects: list[T]) -> None:
        """Adopt objects that the caller has already built from the results, so that they are not built again."""
        self._rows.objects = objects

    def _keep_decimals(self, kinds: dict[str, Any]) -> None:
        """Read the decimals of a projection exactly. `kinds` has the annotation of each of its columns."""
        if exact_kinds := {name: kind for name, kind in kinds.items() if has_decimals(kind)}:
            self._rows.read_part = partial(read_exactly, exact_kinds)
            self._selected_kinds = dict.fromkeys(kinds, Any) | exact_kinds

    def __len__(self) -> int:
        return len(self._found[1] if self._found else self._answer.results)

    def __iter__(self) -> Iterator[T]:
        return iter(self._rows.objects)

    @overload
    def __getitem__(self, index: int) -> T: ...
    @overload
    def __getitem__(self, index: slice) -> list[T]: ...
    def __getitem__(self, index: int | slice) -> T | list[T]:
        return self._rows.objects[index]

    def __eq__(self, other: object) -> bool:
        return self._rows.objects == list(other) if isinstance(other, list | Results) else NotImplemented

    def __add__(self, other: Results[Other] | list[Other]) -> list[T | Other]:
        return [*self, *other] if isinstance(other, list | Results) else NotImplemented

    def __radd__(self, other: list[Other]) -> list[T | Other]:
        return [*other, *self] if isinstance(other, list) else NotImplemented

    @classmethod
    def __get_pydantic_core_schema__(cls, source: Any, handler: Any) -> Any:
        """As a list, so that it can be the return type of a FastAPI route."""
        return handler.generate_schema(list[(*get_args(source), Any)[0]])  # type: ignore[misc]

    def count(self, value: Any) -> int:
        """Return how many results are equal to a value, as `list.count` does. `total` counts the matches."""
        return self._rows.objects.count(value)

    def first(self) -> T | None:
        """Return the first result, or `None` if there is none."""
        return self[0] if self else None

    @property
    def ids(self) -> list[str]:
        """The document id of each result. It is `""` for a result that is not a document, such as a group."""
        return [metadata_of(text).id or "" for text in self._answer.results]

    @cached_property
    def included(self) -> dict[str, Document]:
        """The documents loaded by the query's `include` clause, by id. They are copies, which no session tracks."""
        stored_by_id = {id: received(text) for id, text in self._answer.includes.items()}
        return {id: Document.of(stored) for id, stored in stored_by_id.items() if stored is not None}

    def related(self, kind: type[Other], id: Key | None) -> Other | None:
        """Return a document that `Selection.include` has loaded, as an object of a class; `None` if it does not exist.

        In a session, it is the tracked object. An id that was not included raises `InvalidArgument`.
        """
        if id is None or id == "":
            return None
        prefix = self.homes.prefix_of(kind)
        ids = ids_for(prefix, id) if prefix else [str(id)]
        texts = [self._included_texts.get(folded(full_id)) for full_id in ids]
        versions = (None if text is None else received(text) for text in texts)
        named = [
            stored for full_id, stored in zip(ids, versions, strict=True) if stored and is_same_id(full_id, stored)
        ]
        if named:
            # A whole id may name a document of any collection.
            stored = next(
                (stored for stored in named if folded(id_prefix(stored.collection)) == folded(prefix)), named[0]
            )
            related: Other | None = self.read_related(kind, stored)
            return related
        if None in (texts[:1] if "/" in str(id) else texts):
            raise InvalidArgument(
                f"the document {id!r:.60} was not included. Name its field in the selection's include(), with "
                f"of={kind.__name__} for keys."
            )
        return None

    @cached_property
    def _included_texts(self) -> dict[str, msgspec.Raw]:
        return {folded(id): text for id, text in self._answer.includes.items()}

    def of(self, model: type[Other]) -> Results[Other]:
        """Return the same results as instances of a class."""
        target_model = model_of(model)
        results = Results(self._answer, target_model.convert, target_model.kind, self._rql)
        results._rows.read_part = target_model.convert
        results.read_related = self.read_related
        results.homes = self.homes
        results._count = partial(getattr, self, "total")
        return results

    def texts(self) -> Iterator[bytes]:
        """Iterate over the results as JSON, including their metadata."""
        return map(bytes, self._answer.results)

    # ---- as a table

    def columns(self, rows_max: int | None = None) -> dict[str, list[Any]]:
        """Return the ids and the values of each field as lists, for at most `rows_max` rows."""
        from pynori.api.columns import columns_of

        return columns_of(self._as_read(self._answer.results[:rows_max]), self._row_kind)

    def to_arrow(self) -> Any:
        """Return the results as a `pyarrow.Table`. Requires `pynori[tables]`."""
        import_unfrozen("pyarrow", "pandas")  # pyarrow imports pandas when it builds its first array.
        from pynori.api.arrow import table_of
        from pynori.api.column_rows import ColumnRows
        from pynori.api.column_tables import table_of_columns

        rows: Sequence[msgspec.Raw] = self._answer.results
        if isinstance(rows, ColumnRows) and rows and not (self._are_parts_typed or self._selected_kinds):
            return table_of_columns(rows)
        return table_of(self._shown_rows, self._row_kind)

    def to_pandas(self) -> pandas.DataFrame:
        """Return the results as a `pandas.DataFrame`. Requires pandas and `pynori[tables]`."""
        table = self.to_arrow()  # It imports the libraries in a way that is safe under freezegun.
        from pynori.api.arrow import frame_of

        return frame_of(table)

    def to_numpy(self, field: str) -> NDArray[Any]:
        """Return one field of all results as a NumPy array.

        A `Vector` field gives a float32 matrix with one row for each result. Missing numbers become NaN, and
        timestamps become `datetime64` in UTC.
        """
        from pynori.api.columns import array_of

        kind = self._row_kind if self._selected_kinds else self._kind
        array: NDArray[Any] = array_of(self._as_read(self._answer.results), kind, field)
        return array

    @cached_property
    def _shown_rows(self) -> Sequence[msgspec.Raw]:
        """The rows of all tables of these results.

        A default factory gives another value at each read, which a write-back would take for an edit.
        """
        return self._as_read(self._answer.results)

    def _as_read(self, texts: Sequence[msgspec.Raw]) -> Sequence[msgspec.Raw]:
        """Return some results with the values that their objects have. Raises DocumentDoesNotFit."""
        if self._kind is Any or self._row_kind is Any:
            return texts
        from pynori.api.written_form import WrittenForms, written_form_test

        model = self.model or model_of(self._kind)
        is_as_written = written_form_test(model)
        forms = WrittenForms(model)
        read = model.convert if self._are_parts_typed else model.read

        def shown(text: msgspec.Raw) -> msgspec.Raw:
            if (written := forms.of(bytes(text))) is not None:
                return msgspec.Raw(written)
            if model.shows_as_stored(bytes(text)):
                return text
            stored = ReceivedDocument.of(text)
            try:
                return msgspec.Raw(model.shown(stored, read(stored)))
            except DocumentDoesNotFit:
                if not model.is_foreign(stored):  # RQL also finds the documents of the collection's other classes.
                    raise
                return text

        return [text if is_as_written and is_as_written(bytes(text)) else shown(text) for text in texts]

    @property
    def _row_kind(self) -> Any:
        """The class that describes the rows of a table. It is Any for projections, unless `of` has given them a
        class.
        """
        if self._selected_kinds:
            return cast("Any", TypedDict)("Row", self._selected_kinds)
        first = next(map(metadata_of, self._answer.results[:1]), None)
        is_whole = first is None or (first.id and not first.is_projection) or self._are_parts_typed
        return self._kind if is_whole else Any

    @property
    def _are_parts_typed(self) -> bool:
        return self._kind is not Any and self._rows.read_part == self._rows.read

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        return self._table.__arrow_c_stream__(requested_schema)

    @cached_property
    def _table(self) -> Any:
        return self.to_arrow()  # DuckDB asks several times

    def __repr__(self) -> str:
        shown = [self._shown(text) for text in self._answer.results[: limits.TABLE_ROWS_SHOWN]]
        if len(self) > len(shown):
            shown.append(f"... {len(self) - len(shown):,} more")
        return f"[{', '.join(shown)}]"

    def _shown(self, text: msgspec.Raw) -> str:
        try:
            return repr(self._rows.object_of(text))
        except DocumentDoesNotFit:
            return repr(decode(bytes(text)))

    def _repr_html_(self) -> str:
        from pynori.api.columns import columns_of
        from pynori.api.notebook import table_html

        try:
            columns = self.columns(limits.TABLE_ROWS_SHOWN)
        except DocumentDoesNotFit:
            columns = columns_of(self._answer.results[: limits.TABLE_ROWS_SHOWN])
        return table_html(columns, max(self.total, len(self)), "result")
