"""Plans a find once for each *shape*, which is its tests and its order without their values.

Most conditions only require a few fields to be equal to constants or within ranges. The plan of such a condition
depends on the types of its values alone. So it is cached as a template, and a call only encodes its values. Any other
condition is planned at each call.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec

from pynori.api.documents import Documents
from pynori.api.edit_types import NeedsClient
from pynori.api.models import Model
from pynori.api.names import NAMES_CACHED
from pynori.api.querying.conditions import (
    AllOf,
    Among,
    Condition,
    Contains,
    FieldTest,
    IdAmong,
    OpenRange,
    Range,
    StartsWith,
)
from pynori.api.querying.find_plans import Converter, encode_plan, find_plan, plan_with_slots, scans_always
from pynori.api.querying.sort_keys import SortKey
from pynori.documents.edits import PLAN_SIZE_BYTES_MAX
from pynori.documents.finds import TESTS_MAX

_SHAPED_TESTS: Final = frozenset((Among, Contains, OpenRange, Range, StartsWith))
_VALUES_MAX: Final = TESTS_MAX  # of a shape. Each length of a longer list of values would take a place in the cache.
_PLAN_OPTIONS_SIZE_BYTES: Final = 128  # that a request adds to a plan, such as the size of its page
_SLOT_MARK: Final = b"\0"  # No JSON has this byte.
_encode = msgspec.json.Encoder().encode


class _Template(NamedTuple):
    text: bytes  # the JSON of the plan, with %b for each slot
    slots: tuple[tuple[int, Converter | None], ...]  # the position of each one's value, and what converts that


@lru_cache(4 * NAMES_CACHED)
def _place_of(*shape: object) -> list[_Template | None]:
    """Return the list that receives the template of a shape, or None if it has none, at its first use."""
    return []


def plan_json_of(
    documents: Documents[Any], condition: Condition, keys: tuple[SortKey, ...], is_narrowed_by_rql: Callable[[], bool]
) -> bytes | None:
    """Return the JSON of a `FindPlan`, or None if the matches have to be found through RQL or need no finding."""
    model = documents.model
    if documents.name[:1] in ("", "@") or (model.shapes and not _has_one_class(model)):
        return None
    if type(condition) is AllOf and not condition.operands and not keys:
        return None
    plan_json = fill_template(condition, keys) or _plan_anew(documents, condition, keys, is_narrowed_by_rql)
    return plan_json if plan_json and len(plan_json) <= PLAN_SIZE_BYTES_MAX - _PLAN_OPTIONS_SIZE_BYTES else None


def fill_template(condition: Condition, keys: tuple[SortKey, ...]) -> bytes | None:
    """Return the JSON of a `FindPlan` from the template of its shape, or None if it has to be planned by itself."""
    required: Sequence[Any] = condition.operands if type(condition) is AllOf else (condition,)
    shape: list[object] = [keys]
    values: list[Any] = []
    for test in required:
        if type(test) not in _SHAPED_TESTS or len(values) + len(test.operands) > _VALUES_MAX or not test.operands:
            return None
        shape += type(test), test.path, *map(type, test.operands)
        values += test.operands
    if not required and not keys:  # Whether it takes archived documents depends on RQL.
        return None
    place = _place_of(*shape)
    if not place:
        place.append(_make_template(required, keys))
    if (template := place[0]) is None:
        return None
    try:
        texts = [_encode(convert(values[slot]) if convert else values[slot]) for slot, convert in template.slots]
    except NeedsClient, ValueError:  # as for a long decimal, or a string with a lone surrogate
        return None
    return template.text % tuple(texts)


def _has_one_class(model: Model[Any]) -> bool:
    return len(model.shapes) == 1 and not model.is_tagged and not model.relatives()


def _make_template(tests: Sequence[FieldTest], keys: tuple[SortKey, ...]) -> _Template | None:
    try:
        plan, converters = plan_with_slots(tests, keys, lambda slot: msgspec.Raw(b"\0%d\0" % slot))
        parts = encode_plan(plan).split(_SLOT_MARK)
    except NeedsClient:
        return None
    text = b"%b".join(part.replace(b"%", b"%%") for part in parts[::2])
    return _Template(text, tuple((slot, converters[slot]) for slot in map(int, parts[1::2])))


def _plan_anew(
    documents: Documents[Any], condition: Condition, keys: tuple[SortKey, ...], is_narrowed_by_rql: Callable[[], bool]
) -> bytes | None:
    if condition._rql_parts() or find_id_test(condition) is not None:
        return None
    try:
        plan = find_plan(documents.root, condition, keys, is_narrowed_by_rql)
        plan_json = encode_plan(plan)
        if scans_always(plan) and is_narrowed_by_rql():
            return None
    except NeedsClient:
        return None
    return plan_json


def find_id_test(condition: Condition) -> IdAmong | None:
    """Return the part of a condition among whose ids are all its matches. Those of a dict may be its own."""
    required = condition.operands if isinstance(condition, AllOf) else (condition,)
    return next((part for part in required if isinstance(part, IdAmong) and part.path.root is not Any), None)
