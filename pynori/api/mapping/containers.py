"""Rebuilds the containers of the module `collections`, which are stored as plain JSON objects and arrays.

JSON has no place for the factory of a `defaultdict` or the `maxlen` of a `deque`. They belong to the class, so they are
taken from the default of the field.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from decimal import Decimal
from functools import partial
from typing import Any

from pynori.api.mapping.shapes import FieldShape, item_of, origin_of

CONTAINERS = (defaultdict, OrderedDict, Counter, deque)
_TYPES_WITH_EMPTY_VALUE = (list, set, dict, int, float, Decimal, str, bool, OrderedDict, Counter, deque)


def build_mapping(kind: Any, items: dict[Any, Any]) -> dict[Any, Any]:
    """Return the items in the class of mapping that an annotation names."""
    origin = origin_of(kind)
    if origin is defaultdict:
        return defaultdict(_factory_of(item_of(kind)), items)
    if origin is OrderedDict:
        return OrderedDict(items)
    if origin is Counter:
        return Counter(items)
    return items


def _factory_of(kind: Any) -> Callable[[], Any] | None:
    """Return the function that makes an empty value of a type, or None if the type has no such value."""
    origin = origin_of(kind)
    if origin is defaultdict:
        return partial(build_mapping, kind, {})
    return origin if origin in _TYPES_WITH_EMPTY_VALUE else None


def configure_like_default(field: FieldShape, value: Any) -> Any:
    """Give a `defaultdict` the factory of its field's default, and a `deque` its `maxlen` if that drops no item."""
    if type(value) not in (defaultdict, deque) or field.default is None:
        return value
    default = field.default()
    if type(default) is not type(value):
        return value
    if isinstance(value, defaultdict):
        return defaultdict(default.default_factory, value)
    if default.maxlen is not None and len(value) <= default.maxlen:
        return deque(value, default.maxlen)
    return value
