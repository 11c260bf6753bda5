"""Filters on metadata with the operators of MongoDB, which most vector stores take, as field expressions."""

from __future__ import annotations

import operator
from collections.abc import Callable, Mapping
from typing import Any

from pynori.api.querying.conditions import AllOf, AnyOf, Condition
from pynori.api.querying.fields import Field
from pynori.errors import InvalidArgument


def condition_of(metadata: Field, filter: object) -> Condition:
    """Raises: InvalidArgument for anything that it does not understand."""
    if not isinstance(filter, Mapping):
        raise InvalidArgument(f"a filter must be a dict, got {filter!r:.60}")
    return AllOf.of(*(_entry(metadata, name, value) for name, value in filter.items()))


def _entry(metadata: Field, name: str, value: Any) -> Condition:
    if name in ("$and", "$or"):
        chain = AllOf if name == "$and" else AnyOf
        return chain.of(*(condition_of(metadata, part) for part in _listed(name, value)))
    if name == "$not":
        return ~condition_of(metadata, value)
    if not isinstance(name, str) or name.startswith("$"):
        raise InvalidArgument(f"a filter must have field names, $and, $or or $not as its keys, got {name!r:.60}")
    field = metadata[name]
    if not isinstance(value, Mapping) or not any(str(key).startswith("$") for key in value):
        return _among(field, value if isinstance(value, list) else [value])
    if unknown := value.keys() - _OPERATORS.keys():
        raise InvalidArgument(f"an operator must be one of {', '.join(_OPERATORS)}, got {min(map(str, unknown))!r:.60}")
    return AllOf.of(*(_OPERATORS[key](field, operand) for key, operand in value.items()))


def _among(field: Field, values: list[Any]) -> Condition:
    """A list in the metadata matches if one of its items does."""
    return AnyOf.of(field.is_in(values), *map(field.contains, values))


def _listed(name: str, value: Any) -> list[Any]:
    if not isinstance(value, list | tuple | set):
        raise InvalidArgument(f"{name} expects a list, got {value!r:.60}")
    return list(value)


_OPERATORS: dict[str, Callable[[Field, Any], Condition]] = {
    "$eq": lambda field, value: _among(field, [value]),
    "$ne": lambda field, value: ~_among(field, [value]),
    "$in": lambda field, values: _among(field, _listed("$in", values)),
    "$nin": lambda field, values: ~_among(field, _listed("$nin", values)),
    "$gt": operator.gt,
    "$gte": operator.ge,
    "$lt": operator.lt,
    "$lte": operator.le,
}
