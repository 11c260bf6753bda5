"""`Fields` and `Field`, from which a program builds field expressions such as `P.price < 10`.

A `Field` wraps a `FieldPath` (`paths.py`). Its attributes lead to nested fields, its comparison operators return
conditions (`conditions.py`), and its arithmetic operators return new values for an update (`computed.py`). Names and
values are checked against the collection's class at once, when the expression is built, and not when the query runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from types import MethodType
from typing import Any, NoReturn, cast

from pynori.api.computed import Applied, Computed, list_values
from pynori.api.mapping import codec, shapes
from pynori.api.mapping.origins import Origin, Source, item_sources
from pynori.api.mapping.shapes import is_a, shape_of
from pynori.api.querying.conditions import (
    Among,
    AnyItem,
    Condition,
    Contains,
    EndsWith,
    EqualsIgnoringCase,
    IdAmong,
    OpenRange,
    Range,
    Rql,
    StartsWith,
    as_condition,
)
from pynori.api.querying.operands import NUMBERS, OWN_TYPES, item_for, operand_for
from pynori.api.querying.paths import LISTS, FieldPath
from pynori.api.querying.shared_paths import shared_child, shared_root
from pynori.api.querying.spellings import search_clause
from pynori.errors import InvalidArgument, UnknownField

__all__ = ["Condition", "Field", "Fields"]


class Fields:
    """The fields of a collection, as returned by `Collection.fields`. Each attribute is a `Field`.

    `fields["name"]` reaches a field whose name is not an identifier, or is that of a method of `Field`. An unknown
    name raises `UnknownField`.
    """

    def __init__(self, path: FieldPath) -> None:
        self._path = shared_root(path)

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
        return Field(shared_child(self._path, name))

    def __dir__(self) -> list[str]:
        shape = shape_of(shapes.sole(self._path.kind))
        return [*(shape.by_attribute if shape else ()), *(name for name in dir(type(self)) if name[0] != "_")]


class _MethodOrField:
    """A descriptor for a method of `Field` whose name may also be that of a nested field, as in `P.rule.any == True`.

    If there can be such a field, the attribute is a `_CallableField`, which serves as both.
    """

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


def _or_nested_field[Method: Callable[..., Any]](method: Method) -> Method:
    return cast("Method", _MethodOrField(method))


class Field(Fields, Computed):
    """A field in a query. Compare it with `==`, `!=`, `<`, `<=`, `>` or `>=` to get a `Condition`.

    A condition holds exactly when it holds in Python for the object that `get` returns. `-field` sorts in descending
    order, and attributes reach nested fields: `P.address.city`. A value of the wrong type raises `InvalidArgument`.
    The other side may be a field too. In an update, a field stands for its current value: `stock=P.stock - 1`.
    """

    def __init__(self, path: FieldPath, is_descending: bool = False, ignores_case: bool = False) -> None:
        self._path = path
        self._is_descending = is_descending
        self._ignores_case = ignores_case

    __hash__ = object.__hash__  # a field can be a key in the dict of an update

    def __repr__(self) -> str:
        return f"Field({self._path.title!r})"

    def __getitem__(self, name: str | int) -> Field:
        self._refuse_order()
        return super().__getitem__(name)

    def __eq__(self, value: object) -> Condition:  # type: ignore[override]
        if isinstance(value, Computed):
            return Computed.__eq__(self, value)
        return self._among([self._operand(value) if value is None else self._scalar(value)])

    def __lt__(self, value: object) -> Condition:
        if isinstance(value, Computed):
            return Computed.__lt__(self, value)
        return OpenRange(self._path, (None, self._end(value)))

    def __le__(self, value: object) -> Condition:
        if isinstance(value, Computed):
            return Computed.__le__(self, value)
        return Range(self._path, (None, self._end(value)))

    def __gt__(self, value: object) -> Condition:
        if isinstance(value, Computed):
            return Computed.__gt__(self, value)
        return OpenRange(self._path, (self._end(value), None))

    def __ge__(self, value: object) -> Condition:
        if isinstance(value, Computed):
            return Computed.__ge__(self, value)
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
        if isinstance(low, Computed) or isinstance(high, Computed):
            return Computed.between(self, low, high)
        return Range(self._path, (self._end(low), self._end(high)))

    def is_in(self, values: Iterable[object]) -> Condition:
        """Match any of these values."""
        return self._among([self._scalar(value) for value in list_values(values)])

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
        return Rql(search_clause(self._path, self._string(words)))

    # ---- orders and new values

    @_or_nested_field
    def ignoring_case(self) -> Field:
        """Sort strings case-insensitively: `order_by(P.name.ignoring_case())`."""
        Field(self._path)._string("")
        return Field(self._path, self._is_descending, True)

    @_or_nested_field
    def appending(self, *items: object) -> Computed:
        """The list or set with these items added, for an update: `tags=P.tags.appending("new")`."""
        self._list("appending")
        if any(isinstance(item, Computed) for item in items):
            raise InvalidArgument("appending() expects values, got a field. To add that, pass a function to update().")
        return Applied("appending", _appended, self, items)

    @_or_nested_field
    def removing(self, *items: object) -> Computed:
        """The list or set without any item that equals one of these, for an update."""
        path = self._list("removing")
        if any(isinstance(item, Computed) for item in items):
            raise InvalidArgument(f"each item to remove from '{path.title}' must be a single value, got a field")
        kind = shapes.item_of(shapes.sole(path.kind))
        return Removal(self, Among(path, [item_for(path, item, kind) for item in items]))

    def _under(self, root: FieldPath) -> Field:
        if self._ignores_case:
            self._refuse_order()
        return Field(self._path.under(root), self._is_descending)

    def _term(self) -> FieldPath:
        self._refuse_order()
        return self._path

    def _compute(self, record: Any) -> Any:
        value = self._path.value_of(record)
        if self._is_descending and not isinstance(value, NUMBERS):
            raise InvalidArgument(f"-{self._path.title} needs a number, got {value!r:.60}")
        return -value if self._is_descending else value

    def _source(self, record: Any, root: Origin) -> Source:
        return None if self._is_descending else self._path.source_in(record, root)

    # ---- operands

    def _refuse_order(self) -> None:
        """Raise InvalidArgument if this field has a minus sign or `ignoring_case()`.

        Every method that uses only the field's path calls this, so that neither is silently dropped.
        """
        if not (self._ignores_case or self._is_descending):
            return
        title = self._path.title
        if self._ignores_case:
            raise InvalidArgument(
                f"{title}.ignoring_case() is only for order_by(). To compare, use {title}.equals_ignoring_case(value)."
            )
        raise InvalidArgument(f"-{title} is only for order_by() and the new values of an update")

    def _among(self, operands: list[Any]) -> Condition:
        self._refuse_order()
        return (IdAmong if self._path.is_id else Among)(self._path, operands)

    def _list(self, method: str) -> FieldPath:
        self._refuse_order()
        path = self._path
        if not path.is_list and shapes.sole(path.kind) is not Any:
            advice = " For words, use search()." if method == "contains" else ""
            raise InvalidArgument(f"{method}() needs a list, and '{path.title}' is not one.{advice}")
        return path

    def _string(self, value: object) -> str:
        self._refuse_order()
        kinds = self._path.stored_types if self._path.has_enum_values else self._path.types
        if not isinstance(value, str) or not any(kind is Any or is_a(shapes.stands_for(kind), str) for kind in kinds):
            raise InvalidArgument(f"expected a string field and a string, got '{self._path.title}' and {value!r:.60}")
        return str.__str__(value)

    def _end(self, value: object) -> Any:
        """Validate and convert a value that is one end of a range."""
        self._refuse_order()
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
        if type(value) in OWN_TYPES and type(value) in path.types:
            return value
        return value if path.kind is Any and type(value) in (str, int, bool) else self._operand(value)

    def _operand(self, value: object, kind: Any = None) -> Any:
        if isinstance(value, Fields | Computed):
            raise InvalidArgument(f"'{self._path.title}' must be compared with a single value, got {value!r:.60}")
        return operand_for(self._path, value, kind)


class _CallableField(Field):
    """A nested field that can also be called, and then acts as its parent's method of the same name."""

    def __init__(self, path: FieldPath, method: Callable[..., Any]) -> None:
        super().__init__(path)
        self._method = method

    def __call__(self, *arguments: Any, **keywords: Any) -> Any:
        return self._method(*arguments, **keywords)


class Removal(Computed):
    """The value of `Field.removing`: the list without the items that `contains` would find."""

    def __init__(self, field: Field, test: Among) -> None:
        self._field = field
        self._test = test

    def __repr__(self) -> str:
        return f"({self._field!r} removing {tuple(self._test.operands)!r})"

    def _under(self, root: FieldPath) -> Computed:
        return Removal(self._field._under(root), self._test._under(root))

    def _compute(self, record: Any) -> Any:
        held = self._field._compute(record)
        if held is not None and not isinstance(held, LISTS):
            raise InvalidArgument(f"{self!r} cannot be computed from {held!r:.60}")
        return held if held is None else _like(held, [item for item in held if not self._test.accepts(item)])

    def _source(self, record: Any, root: Origin) -> Source:
        held = self._field._compute(record) or ()
        pairs = zip(held, item_sources(self._field._source(record, root), len(held)), strict=True)
        return [source for item, source in pairs if not self._test.accepts(item)]


def _appended(held: Any, items: tuple[Any, ...]) -> Any:
    return _like(held, [*_items(held), *items])


def _items(held: Any) -> Iterable[Any]:
    if held is not None and not isinstance(held, LISTS):
        raise TypeError("not a list")
    return held or ()


def _like(held: Any, items: list[Any]) -> Any:
    """Return the items in a container of the same type as `held`, or as a list if that is None."""
    return items if held is None else type(held)(items)


def as_field(field: object) -> Field:
    if not isinstance(field, Field):
        raise InvalidArgument(f"expected a field such as `products.fields.price`, got {field!r:.60}")
    return field


def path_of(field: object, root: FieldPath) -> FieldPath:
    """Return the path of a field in the documents at `root`. Raises InvalidArgument."""
    as_field(field)._refuse_order()
    return as_field(field)._path.under(root)
