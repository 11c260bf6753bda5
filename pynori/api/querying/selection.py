"""A query that is built step by step, and what can be done with the documents that it finds."""

from __future__ import annotations

import builtins
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import date, datetime
from decimal import Decimal, localcontext
from itertools import count
from typing import Any, Generic, NamedTuple, TypeVar

import msgspec

from pynori import limits
from pynori.api import queries
from pynori.api.backend import Command, Transaction
from pynori.api.document import Document, Members, members_of
from pynori.api.documents import Documents
from pynori.api.mapping import codec, shapes
from pynori.api.mapping.vector import vector_text
from pynori.api.names import quoted
from pynori.api.querying.fields import Bind, Condition, Field, Fields, kind_of, order_of, path_of, text_of, title_of
from pynori.api.querying.translation import translated
from pynori.api.records import metadata_of
from pynori.api.results import Results
from pynori.api.values import to_json
from pynori.errors import ConcurrencyError, DocumentDoesNotFit, InvalidArgument

T = TypeVar("T")
_ALIAS = "pynori_document"
_INEXACT_IN_SCRIPTS = re.compile(rb"\d{16}|\.\d*0(?!\d)|\d[eE]|\.\d{14}|-0\b")  # numbers whose text would change


class Match(NamedTuple, Generic[T]):
    """A result of `Collection.nearest`.

    Attributes:
        value: The object.
        score: The cosine similarity, from -1 (opposite) to 1 (same direction).
        id: The document id.
    """

    value: T
    score: float
    id: str


@dataclass(frozen=True, repr=False, eq=False)
class Selection(Generic[T]):
    """The documents that match some conditions, as returned by `Collection.where`.

    A selection is immutable and lazy: `where`, `order_by`, `limit` and `offset` return a new one, and every other
    method, as well as iteration, runs a query.
    """

    _documents: Documents[T]
    _conditions: tuple[Condition, ...] = ()
    _order: tuple[Field, ...] = ()
    _limit: int | None = None
    _offset: int = 0

    def __repr__(self) -> str:
        return f"Selection({self._text(repr)!r})"

    def where(self, *conditions: Condition | str, **parameters: Any) -> Selection[T]:
        """Add conditions, all of which must hold.

        Args:
            conditions: Field expressions, or RQL conditions as strings.
            parameters: The values of the `$name` parameters in those strings.
        """
        unused = set(parameters)
        made = tuple(_from_text(each, parameters, unused) if isinstance(each, str) else each for each in conditions)
        if unused:
            raise InvalidArgument(f"no condition uses ${builtins.min(unused)}. To compare a field, use `fields`.")
        for each in made:
            text_of(each, repr)
        return replace(self, _conditions=self._conditions + made)

    def order_by(self, *fields: Field) -> Selection[T]:
        """Sort by these fields. `-field` sorts in descending order."""
        return replace(self, _order=tuple(map(_checked, fields)))

    def limit(self, count: int) -> Selection[T]:
        """Keep at most this many documents."""
        return replace(self, _limit=_amount("limit", count))

    def offset(self, count: int) -> Selection[T]:
        """Skip this many documents, for pagination."""
        return replace(self, _offset=_amount("offset", count))

    def _text(self, bind: Bind, more: str = "") -> str:
        text = f"from {quoted(self._documents.name)}"
        text += f" as {_ALIAS}" if f"{_ALIAS}." in more else ""
        if self._conditions:
            text += " where " + " and ".join(text_of(each, bind) for each in self._conditions)
        if self._order:
            text += " order by " + ", ".join(map(order_of, self._order))
        if self._is_paged:
            text += f" limit {bind(self._offset)}, {bind(2**31 - 1 if self._limit is None else self._limit)}"
        return f"{text} {more}".rstrip()

    @property
    def _is_paged(self) -> bool:
        return self._limit is not None or self._offset > 0

    def _bound(self, more: str = "") -> tuple[str, dict[str, Any]]:
        parameters: dict[str, Any] = {}
        numbers = count()

        def bind(value: Any) -> str:
            parameters[name := f"p{next(numbers)}"] = value
            return f"${name}"

        return self._text(bind, more), parameters

    def _run(self, more: str = "", page_size: int | None = None) -> Results[Any]:
        return self._documents.query(*self._bound(more), page_size)

    # ---- reads

    def all(self) -> Results[T]:
        """Return the matching objects."""
        return self._run()

    def __iter__(self) -> Iterator[T]:
        return iter(self.all())

    def __bool__(self) -> bool:
        return self.count() > 0

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        return self.all().__arrow_c_stream__(requested_schema)

    def first(self) -> T | None:
        """Return the first matching object, or `None`."""
        return self.limit(1 if self._limit is None else builtins.min(self._limit, 1)).all().first()

    def count(self) -> int:
        """Return the number of matching documents, within `limit` and `offset`."""
        total = builtins.max(0, replace(self, _order=(), _limit=None, _offset=0)._run("", 0).total - self._offset)
        return total if self._limit is None else builtins.min(total, self._limit)

    def select(self, *fields: Field) -> Results[Document]:
        """Return only these fields of the matching documents, as dicts of their stored values."""
        if not fields:
            raise InvalidArgument("select() expects at least one field")
        return self._run(
            "select " + ", ".join(f"{_selected(_checked(each))} as {quoted(title_of(each))}" for each in fields)
        )

    def sum(self, field: Field) -> Any:
        """Return the sum of a numeric field, or 0 without values. The sum of integers or `Decimal`s is exact."""
        return self._totals(field)[0]

    def avg(self, field: Field) -> Any:
        """Return the mean of a numeric field, or `None` without values."""
        total, values = self._totals(field)
        return total / values if values else None

    def min(self, field: Field) -> Any:
        """Return the smallest value of a field, or `None` without values."""
        return self._extreme(field, False)

    def max(self, field: Field) -> Any:
        """Return the largest value of a field, or `None` without values."""
        return self._extreme(field, True)

    def _totals(self, field: Field) -> tuple[Any, int]:
        """The sum and the number of values. The index adds them unless that would be inexact."""
        kind, path = shapes.sole(kind_of(_checked(field))), path_of(field)
        if kind not in (int, float, Decimal, Any):
            raise InvalidArgument(f"expected a numeric field, got '{title_of(field)}'")
        if kind in (int, float) and not self._is_paged and "[" not in path and "'" not in path:
            facet = replace(self, _order=())._run(f"select facet(sum({path}), min({path}), max({path}))")[0]["Values"]
            found = self.count()
            told = facet[0] if facet and facet[0].get("Min") is not None else None
            is_exact = told is not None and (kind is float or builtins.max(-told["Min"], told["Max"]) * found < 2**53)
            if told is not None and is_exact and self._having(field).count() == found:
                return kind(told["Sum"]), found
        values = [each for each in self._values(field) if type(each) in (int, float, Decimal)]
        with localcontext(prec=limits.DECIMAL_SUM_DIGITS):
            return builtins.sum(values, 0 if kind is Any else kind()), len(values)

    def _having(self, field: Field) -> Selection[T]:
        """Those whose documents hold a value."""
        return self.where(Condition(lambda bind: f"exists({path_of(field)}) and {path_of(field)} != null"))

    def _extreme(self, field: Field, is_greatest: bool) -> Any:
        choose = builtins.max if is_greatest else builtins.min
        kind = shapes.sole(kind_of(_checked(field)))
        if (
            self._is_paged or kind not in (int, float, date, datetime) or "[" in path_of(field)
        ):  # an index ignores case and digits
            return choose(self._values(field), default=None)
        lacking = self.where(Condition(lambda bind: f"(true and not exists({path_of(field)}))"))
        first = self._having(field).order_by(-field if is_greatest else field)
        return choose([*first.limit(1)._values(field), *lacking.limit(1)._values(field)], default=None)

    def _values(self, field: Field) -> list[Any]:
        """The values of a field as its objects have them, without None."""
        model, title, load = self._documents.model, title_of(field), codec.loader_of(kind_of(field))
        own = model.shapes[0].by_attribute.get(title.partition(".")[0]) if model.shapes else None
        if own is not None and (
            "." in title
            or bytes in shapes.types_within(own.kind)
            or codec.default_of(model.shapes[0], own) not in (None, msgspec.UNSET)
        ):
            values: list[Any] = list(self.all())
            for name in title.split("."):
                values = [each.get(name) if isinstance(each, Mapping) else getattr(each, name, None) for each in values]
                values = [one for each in values for one in (each if isinstance(each, list | tuple) else [each])]
        else:
            texts = (bytes(members_of(each).get(title, b"null")) for each in self.select(field).texts())
            try:
                values = [load(each) for each in texts if each != b"null"]
            except codec.MISFITS as error:
                raise DocumentDoesNotFit(f"a document has an invalid `{title}`: {error}") from error
        return [each for each in values if each is not None]

    def nearest(self, to: Any, k: int = 10, *, field: Field | None = None) -> list[Match[T]]:
        """Return the `k` nearest neighbours among the matching documents. See `Collection.nearest`."""
        field, embed = (
            _checked(field) if field is not None else self._vector_field(),
            self._documents.database.options.embed,
        )
        if self._is_paged or self._order or _amount("k", k) == 0:
            raise InvalidArgument("nearest() needs k of at least 1, and takes no order_by, limit or offset")
        kind, path, form = shapes.sole(kind_of(field)), path_of(field), "{}"
        if shapes.is_a(kind, str) or (kind is Any and isinstance(to, str) and self._holds_words(field)):
            path, form = f"embedding.text({path})", "{}" if isinstance(to, str) else "embedding.Raw({})"
        elif isinstance(to, str):
            to, form = (to, "embedding.text({})") if embed is None else (list(next(iter(embed([to])))), form)
        try:
            question = to if isinstance(to, str) else vector_text(to, getattr(kind, "dimensions", None))
        except ValueError as error:
            raise InvalidArgument(str(error)) from error
        search = Condition(lambda bind: f"vector.search({path}, {form.format(bind(question))}, null, {bind(k)})")
        found = self.where(search).limit(k).all()
        scores = (metadata_of(each).score for each in found.texts())
        return [Match(value, score, id) for value, score, id in zip(found, scores, found.ids, strict=True)]

    def _holds_words(self, field: Field) -> bool:
        value = next(iter(self._having(field).limit(1)._values(field)), None)
        return isinstance(value, str) and not re.fullmatch(r"(?:[\w+/]{16})+[\w+/=]*", value)

    def _vector_field(self) -> Field:
        model = self._documents.model
        names = [
            each.attribute
            for shape in model.shapes
            for each in shape.fields
            if shapes.is_vector(shapes.sole(each.kind))
        ]
        if len(set(names)) != 1:
            raise InvalidArgument(f"nearest() needs field= unless the class has one Vector field, got {len(names)}")
        return Fields(model.kind)[names[0]]

    # ---- writes

    def delete(self) -> int:
        """Delete the matching documents, and return their number.

        This runs inside the database, in transactions of about 1,000 documents. The conditions are evaluated once, at
        the start.
        """
        return self._change("", {})

    def update(self, /, **fields: Any) -> int:
        """Set fields in the matching documents, and return their number. Transactions are as for `delete`.

        Raises:
            DocumentDoesNotFit: A value is not valid for the class.
        """
        documents = self._documents
        names = [documents.model.field(each).name for each in fields]
        if not names:
            raise InvalidArgument("update() expects at least one field")
        documents.model.check_fields(fields)
        first = self.limit(1 if self._limit is None else builtins.min(self._limit, 1))._run("select id()").ids
        stored = documents.database.backend.read_latest(first[0]) if first else None
        if stored is None:
            return self._update_each(fields) if first else 0
        before, after = members_of(stored.json), members_of(documents.changed(stored, None, fields))
        unique = {name for each in documents.database.unique_fields(documents.name) for name in each}
        is_alike = all(len(list(shape.family())) == 1 for shape in documents.model.shapes)
        if not (
            documents.model.is_passive and is_alike and len(documents.model.shapes) < 2
            and unique.isdisjoint(names) and after.keys() - names == before.keys() - names
            and not {"id", "Id"} & {*names}
            and not any(_changes_in_scripts(documents.model.field(each), after) for each in fields)
        ):  # fmt: skip
            return self._update_each(fields)
        script = " ".join(f"this[{to_json(name).decode()}] = $v{at};" for at, name in enumerate(names))
        return self._change(f"update {{ {script} }}", {f"v{at}": after[name] for at, name in enumerate(names)})

    def _change(self, update: str, values: Members) -> int:
        database, (text, parameters) = self._documents.database, self._bound(update)
        options = msgspec.structs.replace(database.options, allow_stale=False)
        request = queries.request(translated(self._documents.model, text, parameters), parameters | values, options)
        return database.backend.operations.change_matching(request.body, bool(update))

    def _update_each(self, fields: Mapping[str, Any]) -> int:
        """The same in this process, where the class has code to run or a script would change a value."""
        documents, ids, changed = self._documents, self._run("select id()").ids, 0
        for start in range(0, len(ids), limits.BY_QUERY_BATCH):
            for tries_left in reversed(range(limits.UPDATE_TRIES_MAX)):
                found = filter(None, documents.find_many(ids[start : start + limits.BY_QUERY_BATCH]))
                commands = [
                    Command(each.id, documents.changed(each, None, fields), each.change_vector) for each in found
                ]
                try:
                    changed += len(documents.database.write(Transaction(commands)))
                    break
                except ConcurrencyError:
                    if not tries_left:
                        raise
        return changed


def _changes_in_scripts(field: shapes.FieldShape, members: Members) -> bool:
    """JavaScript has one type of number, which is that of a float field."""
    text = bytes(members.get(field.name, b"-0"))
    is_kept = text.startswith(b'"') or (shapes.sole(field.kind) is float and field.name in members)
    return not is_kept and _INEXACT_IN_SCRIPTS.search(text) is not None


def _from_text(text: str, parameters: Mapping[str, Any], unused: set[str]) -> Condition:
    """Its parameters get new names, for another condition may have the same."""
    pieces = re.split(r"""('(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|\$\w+)""", text)
    if missing := [each for each in pieces[1::2] if each[0] == "$" and each[1:] not in parameters]:
        raise InvalidArgument(f"the condition uses {missing[0]}, which was not given")
    used = {at: each[1:] for at, each in enumerate(pieces) if at % 2 and each[0] == "$"}
    unused.difference_update(used.values())

    def write(bind: Bind) -> str:
        return (
            "(" + "".join(bind(parameters[used[at]]) if at in used else each for at, each in enumerate(pieces)) + "\n)"
        )

    return Condition(write)


def _selected(field: Field) -> str:
    """In `select`, a name in quotes would be a string."""
    return f"{_ALIAS}.{path}" if (path := path_of(field)).startswith("'") else path


def _checked(field: Field) -> Field:
    if not isinstance(field, Field):
        raise InvalidArgument(f"expected a field such as `products.fields.price`, got {field!r:.60}")
    return field


def _amount(name: str, count: int) -> int:
    if not hasattr(count, "__index__") or not 0 <= count < 2**31:
        raise InvalidArgument(f"{name} must be an integer from 0 to {2**31 - 1}, got {count!r:.60}")
    return int(count)
