"""Refuses an update or a delete by condition if a document matches only because Python and RQL disagree about it.

For example, `P.tags != "keep"` holds for `["keep"]`, as in Python. In RQL, and in programs written for version 0.2.0,
it does not. Likewise, `~P.tags.contains("keep")` holds for the string `"keep"`, and `P.options.Count != 1` holds for
`{"a": 5}`, where RQL takes `Count` for the size.

We cannot know which meaning the program intends, and a write cannot be undone. So before the write, a query looks for a
document on which the two meanings differ, and the write is refused if there is one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from pynori.api.documents import Documents
from pynori.api.mapping import shapes
from pynori.api.options import Options
from pynori.api.querying.conditions import (
    AllOf,
    Among,
    AnyItem,
    AnyOf,
    Condition,
    Contains,
    FieldTest,
    Not,
    OpenRange,
    Range,
)
from pynori.api.querying.matching import Matching
from pynori.errors import InvalidArgument


def unambiguous(
    documents: Documents[Any], condition: Condition, options: Options, shard_context: tuple[str, ...]
) -> Condition:
    """Return the condition to use for a write, narrowed to the documents that match under both meanings.

    Raises InvalidArgument if some document now matches under only Python's. The narrowing covers one that is written
    later.
    """
    find = partial(Matching, documents, options=options, is_for_write=True, shard_context=shard_context)
    _refuse_sizes(condition, find)
    item_tests: list[AnyItem | Among] = []
    as_in_rql = _by_items(condition, is_negated=False, item_tests=item_tests)
    if not item_tests:
        return condition
    matches_only_in_python = AllOf.of(condition, AnyOf.of(*item_tests), Not(as_in_rql))
    for row in find(matches_only_in_python).stream(wanted=1):
        test = next(test for test in item_tests if test._holds(row.record, ()))
        title = test.path.title
        if isinstance(test, Among):
            raise InvalidArgument(
                f"nothing was written, because '{title}' is not a list in document '{row.stored.id}', but the item "
                f"itself. Add {title} != item to spare such documents, or | ({title} == item) to include them."
            )
        raise InvalidArgument(
            f"nothing was written, because '{title}' is a list in document '{row.stored.id}', and the condition "
            f"holds for that list but not for its items. Add ~{title}.contains(item) to spare such documents, or "
            f"| {title}.contains(item) to include them."
        )
    return AllOf.of(condition, as_in_rql)


def _refuse_sizes(condition: Condition, find: Callable[[Condition], Matching[Any]]) -> None:
    """Raise InvalidArgument if a match depends on whether a name such as `Count` is a missing key or a size."""
    tests = list(_tests_of_sizes(condition, is_negated=False))
    if not tests:
        return
    for row in find(condition).stream():
        for test in tests:
            if any(test.accepts(size) != test.accepts(None) for size in test.path.sizes_in_rql(row.record)):
                raise InvalidArgument(
                    f"nothing was written, because '{test.path.title}' is a missing key in document "
                    f"'{row.stored.id}', and a size in RQL. For the size, write the condition in RQL. For the key, "
                    f"add {test.path.title} != None, and handle the other documents with {test.path.title} == None."
                )


def _tests_of_sizes(condition: Condition, is_negated: bool) -> Iterator[FieldTest]:
    """Yield the negated tests of keys that are named like a size. A test that accepts None clearly means the key."""
    if isinstance(condition, Not):
        yield from _tests_of_sizes(condition.operand, not is_negated)
    elif isinstance(condition, AllOf | AnyOf):
        for operand in condition.operands:
            yield from _tests_of_sizes(operand, is_negated)
    elif is_negated and isinstance(condition, FieldTest) and condition.path.may_be_size and not condition.accepts(None):
        yield condition


def _by_items(condition: Condition, is_negated: bool, item_tests: list[AnyItem | Among]) -> Condition:
    """Return the condition as RQL would read it, where a negated comparison also looks at the items of a list.

    The tests that this adds are appended to `item_tests`.
    """
    if isinstance(condition, Not):
        return Not(_by_items(condition.operand, not is_negated, item_tests))
    if isinstance(condition, AllOf | AnyOf):
        return type(condition)([_by_items(operand, is_negated, item_tests) for operand in condition.operands])
    if is_negated and isinstance(condition, Contains) and not condition.path.is_list:
        if all(operand is None for operand in condition.operands):
            return condition
        item_tests.append(Among(condition.path, condition.operands))
        return AnyOf([condition, item_tests[-1]])
    if not is_negated or not isinstance(condition, Among | Range) or type(condition) not in (Among, Range, OpenRange):
        return condition
    path = condition.path
    may_be_list = path.is_untyped or any(kind in shapes.SEQUENCES for kind in path.types)
    if not may_be_list or all(operand is None for operand in condition.operands):
        return condition
    item_tests.append(AnyItem(path, type(condition)(path.item(), condition.operands)))
    return AnyOf([condition, item_tests[-1]])
