"""Field expressions such as `P.price < 10`. Names and values are checked against the class when they are written."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, NoReturn

import msgspec

from pynori.api.mapping import codec, shapes
from pynori.api.mapping.shapes import Shape, is_a, shape_of
from pynori.api.models import no_such_field
from pynori.api.names import quoted
from pynori.api.values import to_json
from pynori.errors import InvalidArgument, UnknownField

Bind = Callable[[Any], str]  # makes a value a parameter, and gives its name in the query
_WORDS = ("true", "false", "null", "not", "and", "or", "distinct")  # that RQL would not take for a field
_TIME = r"\d{4}-\d\d-\d\d|-?(\d+\.)?\d\d:\d\d:\d\d"  # how a string begins that an index may take for a time
_NUMBERS = (int, float, Decimal)


class Condition:
    """A condition on fields, for `Collection.where`. Combine conditions with `&`, `|` and `~`, in parentheses."""

    def __init__(self, write: Callable[[Bind], str]) -> None:
        self._write = write

    def __and__(self, other: Condition) -> Condition:
        return Condition(lambda bind: f"({self._write(bind)} and {text_of(other, bind)})")

    def __or__(self, other: Condition) -> Condition:
        return Condition(lambda bind: f"({self._write(bind)} or {text_of(other, bind)})")

    def __invert__(self) -> Condition:
        return Condition(lambda bind: f"(true and not ({self._write(bind)}))")

    def __bool__(self) -> NoReturn:
        raise TypeError("a condition has no truth value. Use &, | and ~ for and, or and not, and between() for ranges.")

    def __repr__(self) -> str:
        return f"Condition({self._write(repr)})"


def text_of(condition: object, bind: Bind) -> str:
    if not isinstance(condition, Condition):
        raise InvalidArgument(f"expected a condition such as `products.fields.price < 10`, got {condition!r:.60}")
    return condition._write(bind)


class Fields:
    """The fields of a collection, as returned by `Collection.fields`. Each attribute is a `Field`.

    `fields["name"]` reaches a field whose name is not an identifier. An unknown name raises `UnknownField`.
    """

    def __init__(self, kind: Any, path: tuple[str, ...] = (), title: str = "", parent: Shape | None = None) -> None:
        self._parent = parent  # the pydantic model that writes the value
        self._kind = kind
        self._path = path  # as documents spell it; an array that is entered ends with []
        self._title = title

    def __getattr__(self, name: str) -> Field:
        if name.startswith("__") or name in ("_kind", "_parent", "_path", "_title"):
            raise AttributeError(name)
        return self[name]

    def __getitem__(self, name: str) -> Field:
        if not isinstance(name, str):
            raise TypeError(f"a field name must be a string, got {name!r:.60}")
        kind, path, title = shapes.sole(self._kind), self._path, f"{self._title}.{name}".lstrip(".")
        if shapes.is_sequence(kind):
            kind, path = shapes.item_of(kind), (*path[:-1], path[-1] + "[]")
        else:
            kind = self._kind
        declared = list(filter(None, map(shape_of, shapes.options_of(kind))))
        for shape in (each for base in declared for each in base.family()):
            if (field := shape.by_attribute.get(name)) is not None and field.is_stored:
                return Field(field.kind, (*path, field.name), title, shape if shape.library == "pydantic" else None)
        if not declared and (shapes.sole(kind) is Any or shapes.is_mapping(shapes.sole(kind))):
            return Field(shapes.item_of(shapes.sole(kind)), (*path, name), title)
        if not declared:
            raise UnknownField(f"the field '{self._title}' has no field '{name}'")
        known = [each.attribute for each in declared[0].fields if each.is_stored]
        raise UnknownField(no_such_field(declared[0].of.__name__, name, known))

    def __dir__(self) -> list[str]:
        shape = shape_of(shapes.sole(self._kind))
        return [*(shape.by_attribute if shape else ()), *(each for each in dir(type(self)) if each[0] != "_")]


class Field(Fields):
    """A field in a query. Compare it with `==`, `!=`, `<`, `<=`, `>` or `>=` to get a `Condition`.

    Strings are compared case-sensitively, as in Python. `-field` sorts in descending order, and attributes reach
    nested fields: `P.address.city`. A value of the wrong type raises `InvalidArgument`.
    """

    _is_descending = False

    def __repr__(self) -> str:
        return f"Field({self._title!r})"

    def __eq__(self, value: object) -> Condition:  # type: ignore[override]
        return self._compared("=", value)

    def __ne__(self, value: object) -> Condition:  # type: ignore[override]
        return self._compared("!=", value)

    def __lt__(self, value: object) -> Condition:
        return self._compared("<", value)

    def __le__(self, value: object) -> Condition:
        return self._compared("<=", value)

    def __gt__(self, value: object) -> Condition:
        return self._compared(">", value)

    def __ge__(self, value: object) -> Condition:
        return self._compared(">=", value)

    def __neg__(self) -> Field:
        descending = Field(self._kind, self._path, self._title)
        descending._is_descending = not self._is_descending
        return descending

    def __bool__(self) -> NoReturn:
        raise TypeError(f"a field has no truth value. Write `{self._title} == True`.")

    def __contains__(self, value: object) -> NoReturn:
        raise TypeError(f"`in` cannot build a condition. Write `{self._title}.contains(value)`.")

    def between(self, low: object, high: object) -> Condition:
        """Match values from `low` to `high`, both included."""
        return (self >= low) & (self <= high)

    def is_in(self, values: Iterable[object]) -> Condition:
        """Match any of these values."""
        if isinstance(values, str | bytes):
            raise InvalidArgument(f"is_in() expects a list of values, got {values!r:.60}")
        return self._condition("{} in ({})", [self._checked(each, self._scalar_kind()) for each in values])

    def contains(self, item: object) -> Condition:
        """Match lists that contain this item."""
        kind = shapes.sole(self._kind)
        if kind is not Any and not shapes.is_sequence(kind):
            raise InvalidArgument(f"contains() needs a list, and '{self._title}' is not one. For words, use search().")
        return self._condition("{} = {}", self._checked(item, shapes.item_of(kind)))

    def startswith(self, prefix: str) -> Condition:
        """Match strings that start with this prefix."""
        return self._condition("startsWith({}, {})", self._string(prefix))

    def endswith(self, suffix: str) -> Condition:
        """Match strings that end with this suffix."""
        return self._condition("endsWith({}, {})", self._string(suffix))

    def equals_ignoring_case(self, value: str) -> Condition:
        """Match this string case-insensitively."""
        return self._condition("{} = {}", self._string(value), is_exact=False)

    def search(self, words: str) -> Condition:
        """Match strings that contain any of these words (full-text search). The best matches come first."""
        return self._condition("search({}, {})", self._string(words), is_exact=False)

    def _compared(self, operator: str, value: object) -> Condition:
        if value is None and operator not in ("=", "!="):
            raise InvalidArgument(f"'{self._title}' {operator} None has no meaning. Use == or !=.")
        if value is not None:
            return self._condition(f"{{}} {operator} {{}}", self._checked(value, self._scalar_kind()))
        self._checked(None, self._kind)
        path = path_of(self)
        if shapes.bare(self._kind) is Any:  # a dict that lacks the field counts as None, as for `dict.get`
            is_null = Condition(lambda bind: f"({path} = null or not exists({path}))")
            return is_null if operator == "=" else ~is_null
        return Condition(lambda bind: f"{path} {operator} null")

    def _scalar_kind(self) -> Any:
        if shapes.is_sequence(shapes.sole(self._kind)):
            raise InvalidArgument(f"'{self._title}' is a list. Use {self._title}.contains(item).")
        return self._kind

    def _condition(self, form: str, value: Any, is_exact: bool = True) -> Condition:
        values = value if isinstance(value, list) else [value]
        kind = shapes.sole(self._kind)
        own = shapes.sole(shapes.item_of(kind)) if shapes.is_sequence(kind) else kind
        if is_exact and own is str and any(isinstance(each, str) and re.match(_TIME, each) for each in values):
            form = f"verbatim({form})"
        elif is_exact and any(to_json(each)[:1] == b'"' for each in values) and not is_a(shapes.stands_for(kind), date):
            form = f"exact({form})"
        return Condition(lambda bind: form.format(path_of(self), bind(value)))

    def _string(self, value: object) -> str:
        kind = shapes.sole(self._kind)
        kind = shapes.sole(shapes.item_of(kind)) if shapes.is_sequence(kind) else kind
        if not isinstance(value, str) or not (kind is Any or is_a(shapes.stands_for(kind), str)):
            raise InvalidArgument(f"expected a string field and a string, got '{self._title}' and {value!r:.60}")
        return value

    def _checked(self, value: object, kind: Any) -> Any:
        """The value as documents hold it."""
        options = shapes.options_of(shapes.bare(kind))
        if isinstance(value, Fields | list | tuple | set):
            raise InvalidArgument(f"'{self._title}' must be compared with a single value, got {value!r:.60}")
        value = value.item() if getattr(value, "shape", None) == () and hasattr(value, "item") else value
        if isinstance(value, timedelta):
            raise InvalidArgument(f"queries cannot compare a timedelta, got one for '{self._title}'. Store seconds.")
        if isinstance(value, bytes) and self._parent is not None and (dumper := codec.dumper_of(kind, self._parent)):
            return dumper(value)
        if self._parent is not None and shapes.stands_for(type(value)) is str:
            value = str(value)
        if any(shapes.bare(each) is Any for each in options) or _fits(value, options):
            return value
        try:
            dumper = codec.dumper_of(kind)
            text = to_json(dumper(value) if dumper else value)
            if codec.loader_of(kind)(text) == value:
                return value if dumper is None else msgspec.json.decode(text)
        except codec.MISFITS:
            pass
        shown = re.sub(r"<\w+ '(.*)'>|typing\.", r"\1", str(shapes.bare(kind)))
        raise InvalidArgument(f"'{self._title}' must be compared with a {shown}, got {value!r:.60}")


def _fits(value: object, options: list[Any]) -> bool:
    """Bounds need not be values that the field could hold: 9.5 for an int, a date for a datetime."""
    origins = [shapes.stands_for(shapes.origin_of(each)) for each in options]
    if isinstance(value, _NUMBERS) and not isinstance(value, bool):
        return any(each in _NUMBERS for each in origins)
    if isinstance(value, date):
        return date in origins or datetime in origins
    return isinstance(value, str) and str in origins


def path_of(field: Field) -> str:
    """The field in RQL."""
    return ".".join(
        each if re.fullmatch(r"[A-Za-z]\w*(\[\])?", each) and each.lower() not in _WORDS else quoted(each)
        for each in field._path
    )


def order_of(field: Field) -> str:
    if is_a(shapes.sole(field._kind), timedelta):
        raise InvalidArgument(f"queries cannot sort by a timedelta, got '{field._title}'. Store seconds.")
    return path_of(field) + (" desc" if field._is_descending else "")


def kind_of(field: Field) -> Any:
    return field._kind


def title_of(field: Field) -> str:
    """Its path as the program spells it."""
    return field._title
