"""Field expressions such as `P.price < 10`. Names and values are checked against the class when they are written."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from datetime import date, datetime, timedelta
from decimal import Decimal
from types import MethodType
from typing import Any, NoReturn, TypeVar, cast

from pynori.api.computed import Applied, Computed
from pynori.api.document import decode
from pynori.api.mapping import codec, shapes
from pynori.api.mapping.shapes import is_a, shape_of
from pynori.api.querying.conditions import (
    Among,
    AnyItem,
    Condition,
    Contains,
    EndsWith,
    EqualsIgnoringCase,
    IdAmong,
    Not,
    OpenRange,
    Range,
    Rql,
    StartsWith,
    as_condition,
)
from pynori.api.querying.paths import LISTS, FieldPath
from pynori.api.querying.rql import Clause
from pynori.api.values import to_json
from pynori.errors import InvalidArgument, UnknownField

__all__ = ["Condition", "Field", "Fields"]
Method = TypeVar("Method", bound=Callable[..., Any])
_NUMBERS = (int, float, Decimal)
_OWN_TYPES = (str, int, bool, type(None))  # that every field which can have them reads as they are


class Fields:
    """The fields of a collection, as returned by `Collection.fields`. Each attribute is a `Field`.

    `fields["name"]` reaches a field whose name is not an identifier, or is that of a method of `Field`. An unknown
    name raises `UnknownField`.
    """

    def __init__(self, path: FieldPath) -> None:
        self._path = path

    def __getattr__(self, name: str) -> Field:
        if name.startswith("__") or name == "_path":
            raise AttributeError(name)
        field = vars(self)[name] = self[name]
        return field

    def __getitem__(self, name: str | int) -> Field:
        if type(name) is int and shapes.is_mapping(shapes.sole(self._path.kind)) and self._path.steps:
            name = str(name)
        if not isinstance(name, str):
            raise TypeError(f"a field name must be a string, got {name!r:.60}")
        return Field(self._path.child(name))

    def __dir__(self) -> list[str]:
        shape = shape_of(shapes.sole(self._path.kind))
        return [*(shape.by_attribute if shape else ()), *(name for name in dir(type(self)) if name[0] != "_")]


class _MethodOrField:
    """A method of `Field` whose name also reaches a nested field: `P.rule.any == True`."""

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, parent: Field | None, owner: type) -> Callable[..., Any]:
        if parent is None:
            return self._method
        bound = MethodType(self._method, parent)
        try:
            return _CallableField(parent._path.child(self._method.__name__), bound)
        except UnknownField:
            return bound


def _or_nested_field(method: Method) -> Method:
    return cast("Method", _MethodOrField(method))


class Field(Fields, Computed):
    """A field in a query. Compare it with `==`, `!=`, `<`, `<=`, `>` or `>=` to get a `Condition`.

    A condition holds exactly when it holds in Python for the object that `get` returns. `-field` sorts in descending
    order, and attributes reach nested fields: `P.address.city`. A value of the wrong type raises `InvalidArgument`.
    In an update, a field stands for its current value: `stock=P.stock - 1`.
    """

    def __init__(self, path: FieldPath, is_descending: bool = False, ignores_case: bool = False) -> None:
        self._path = path
        self._is_descending = is_descending
        self._ignores_case = ignores_case

    __hash__ = object.__hash__  # a field can be a key in the dict of an update

    def __repr__(self) -> str:
        return f"Field({self._path.title!r})"

    def __eq__(self, value: object) -> Condition:  # type: ignore[override]
        return self._among([self._operand(value) if value is None else self._scalar(value)])

    def __ne__(self, value: object) -> Condition:  # type: ignore[override]
        return Not(self == value)

    def __lt__(self, value: object) -> Condition:
        return OpenRange(self._path, (None, self._end(value)))

    def __le__(self, value: object) -> Condition:
        return Range(self._path, (None, self._end(value)))

    def __gt__(self, value: object) -> Condition:
        return OpenRange(self._path, (self._end(value), None))

    def __ge__(self, value: object) -> Condition:
        return Range(self._path, (self._end(value), None))

    def __neg__(self) -> Field:
        return Field(self._path, not self._is_descending, self._ignores_case)

    def __bool__(self) -> NoReturn:
        raise TypeError(f"a field has no truth value. Write `{self._path.title} == True`.")

    def __contains__(self, value: object) -> NoReturn:
        raise TypeError(f"`in` cannot build a condition. Write `{self._path.title}.contains(value)`.")

    # ---- conditions

    def between(self, low: object, high: object) -> Condition:
        """Match values from `low` to `high`, both included. On a path through a list, one item must be in the range."""
        return Range(self._path, (self._end(low), self._end(high)))

    def is_in(self, values: Iterable[object]) -> Condition:
        """Match any of these values."""
        if isinstance(values, str | bytes):
            raise InvalidArgument(f"is_in() expects a list of values, got {values!r:.60}")
        return self._among([self._scalar(value) for value in values])

    def contains(self, item: object) -> Condition:
        """Match lists that contain this item."""
        return Contains(self._list("contains"), [self._operand(item, shapes.item_of(shapes.sole(self._path.kind)))])

    @_or_nested_field
    def any(self, condition: Callable[[Field], Condition]) -> Condition:
        """Match lists in which one item fulfils a condition.

        Example: `P.lines.any(lambda line: (line.sku == "rice") & (line.quantity > 2))`.
        """
        path = self._list("any")
        if not callable(condition):
            raise InvalidArgument(f"any() expects a function from an item to a condition, got {condition!r:.60}")
        inner = as_condition(condition(Field(path.item())))
        if not inner._reads_items_of(path):
            raise InvalidArgument("the condition of any() must use only the fields of its item, and no search()")
        return AnyItem(path, inner)

    def startswith(self, prefix: str) -> Condition:
        """Match strings that start with this prefix."""
        return StartsWith(self._path, [self._string(prefix)])

    def endswith(self, suffix: str) -> Condition:
        """Match strings that end with this suffix."""
        return EndsWith(self._path, [self._string(suffix)])

    def equals_ignoring_case(self, value: str) -> Condition:
        """Match this string case-insensitively."""
        return EqualsIgnoringCase(self._path, [self._string(value)])

    def search(self, words: str) -> Condition:
        """Match stored strings that contain any of these words (full-text search). The best matches come first."""
        return Rql(Clause(f"search({self._path.text}, {{}})", (self._string(words),)))

    # ---- orders and new values

    @_or_nested_field
    def ignoring_case(self) -> Field:
        """Sort strings case-insensitively: `order_by(P.name.ignoring_case())`."""
        self._string("")
        return Field(self._path, self._is_descending, True)

    @_or_nested_field
    def appending(self, *items: object) -> Computed:
        """The list or set with these items added, for an update: `tags=P.tags.appending("new")`."""
        self._list("appending")
        return Applied("appending", _appended, self, items)

    @_or_nested_field
    def removing(self, *items: object) -> Computed:
        """The list or set without any item that equals one of these, for an update."""
        kind = shapes.item_of(shapes.sole(self._list("removing").kind))
        unwanted = [item if isinstance(item, (*LISTS, timedelta)) else self._operand(item, kind) for item in items]
        return Applied("removing", _removed, self, tuple(unwanted))

    def _compute(self, record: Any) -> Any:
        value = self._path.value_of(record)
        if self._is_descending and not isinstance(value, _NUMBERS):
            raise InvalidArgument(f"-{self._path.title} needs a number, got {value!r:.60}")
        return -value if self._is_descending else value

    # ---- operands

    def _among(self, operands: list[Any]) -> Condition:
        return (IdAmong if self._path.is_id else Among)(self._path, operands)

    def _list(self, method: str) -> FieldPath:
        path = self._path
        if not path.is_list and shapes.sole(path.kind) is not Any:
            advice = " For words, use search()." if method == "contains" else ""
            raise InvalidArgument(f"{method}() needs a list, and '{path.title}' is not one.{advice}")
        return path

    def _string(self, value: object) -> str:
        kinds = self._path.types
        if not isinstance(value, str) or not any(kind is Any or is_a(shapes.stands_for(kind), str) for kind in kinds):
            raise InvalidArgument(f"expected a string field and a string, got '{self._path.title}' and {value!r:.60}")
        return str.__str__(value)

    def _end(self, value: object) -> Any:
        """One end of a range."""
        if value is None:
            raise InvalidArgument(f"'{self._path.title}' has no order with None. Use == or !=.")
        end = self._scalar(value)
        for kind in self._path.types if self._path.is_address and isinstance(end, str) else ():
            try:
                return kind(end)
            except codec.MISFITS:
                continue
        return end

    def _scalar(self, value: object) -> Any:
        path = self._path
        if path.is_list:
            raise InvalidArgument(f"'{path.title}' is a list. Use {path.title}.contains(item).")
        return value if type(value) in _OWN_TYPES and type(value) in path.types else self._operand(value)

    def _operand(self, value: object, kind: Any = None) -> Any:
        """A value as the objects have it. kind: of the items, if it is one of those."""
        path = self._path
        kind = path.kind if kind is None else kind
        if isinstance(value, Fields | Computed | list | tuple | set):
            raise InvalidArgument(f"'{path.title}' must be compared with a single value, got {value!r:.60}")
        value = value.item() if getattr(value, "shape", None) == () and hasattr(value, "item") else value
        if isinstance(value, timedelta):
            raise InvalidArgument(f"queries cannot compare a timedelta, got one for '{path.title}'. Store seconds.")
        if isinstance(value, float | Decimal) and Decimal(value).is_nan():
            raise InvalidArgument(f"'{path.title}' must not be compared with NaN. For missing values, use None.")
        if shapes.stands_for(type(value)) is str and not path.is_address and path.writer is not None:
            value = str(value)
        options = shapes.options_of(shapes.bare(kind))
        if any(shapes.bare(option) is Any for option in options):
            return _untyped(value, path)
        if _fits(value, options) or (path.is_id and _is_short_key(value)):
            return value
        try:
            dumper = codec.dumper_of(kind, path.writer)
            read = codec.loader_of(kind)(to_json(dumper(value) if dumper else value))
            if read == value:
                return read
        except codec.MISFITS:
            pass
        shown = re.sub(r"<\w+ '(.*)'>|typing\.", r"\1", str(shapes.bare(kind)))
        raise InvalidArgument(f"'{path.title}' must be compared with a {shown}, got {value!r:.60}")


class _CallableField(Field):
    """A nested field, and when it is called the method of its parent that has the same name."""

    def __init__(self, path: FieldPath, method: Callable[..., Any]) -> None:
        super().__init__(path)
        self._method = method

    def __call__(self, *arguments: Any, **keywords: Any) -> Any:
        return self._method(*arguments, **keywords)


def _untyped(value: object, path: FieldPath) -> Any:
    """What `get` would return for a value that is put into a field without a type. Times stay times."""
    if type(value) in _OWN_TYPES or isinstance(value, date | float):
        return value
    if isinstance(value, Decimal) and not value.is_finite():
        return float(value)
    try:
        return decode(to_json(value))
    except codec.MISFITS as error:
        raise InvalidArgument(f"'{path.title}' cannot be compared with {value!r:.60}: {error}") from error


def _is_short_key(value: object) -> bool:
    return type(value) is int or type(value).__name__ == "UUID"


def _fits(value: object, options: list[Any]) -> bool:
    """Bounds need not be values that the field could hold: 9.5 for an int, a date for a datetime."""
    origins = [shapes.origin_of(option) for option in options]
    if type(value) in origins:
        return True
    origins = list(map(shapes.stands_for, origins))
    if isinstance(value, _NUMBERS) and not isinstance(value, bool):
        return any(origin in _NUMBERS for origin in origins)
    if isinstance(value, date):
        return date in origins or datetime in origins
    return shapes.stands_for(str if isinstance(value, str) else type(value)) is str and str in origins


def _appended(held: Any, items: tuple[Any, ...]) -> Any:
    return _like(held, [*_items(held), *items])


def _removed(held: Any, items: tuple[Any, ...]) -> Any:
    return held if held is None else _like(held, [item for item in _items(held) if item not in items])


def _items(held: Any) -> Iterable[Any]:
    if held is not None and not isinstance(held, LISTS):
        raise TypeError("not a list")
    return held or ()


def _like(held: Any, items: list[Any]) -> Any:
    return items if held is None else type(held)(items)


def as_field(field: object) -> Field:
    if not isinstance(field, Field):
        raise InvalidArgument(f"expected a field such as `products.fields.price`, got {field!r:.60}")
    return field


def path_of(field: object, root: FieldPath) -> FieldPath:
    """The path of a field in the documents of a collection. Raises: InvalidArgument."""
    path = as_field(field)._path
    return path if path.root is root.root and path.prefix == root.prefix else path.under(root)
