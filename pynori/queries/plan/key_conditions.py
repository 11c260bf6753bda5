"""Finds the conditions of a query for groups that each shard can test on its own part of a group."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache
from typing import Final

from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.tables import Definition
from pynori.linq.lower import parse_reduce
from pynori.rql.ast import And, Call, Expression, Literal, Path, Query, as_path, walk

REDUCES_CACHED: Final = 256
# Functions whose result for a group does not depend on the other groups, as scores and nearest neighbours do.
_PLAIN_FUNCTIONS: Final = frozenset(("exact", "exists", "startsWith", "endsWith", "regex"))
# The end of a reduce in JavaScript that returns an object literal without strings, patterns or a spread in it.
_AGGREGATE: Final = re.compile(
    r"\.\s*aggregate\s*\(\s*\(?\s*(?P<group>\w+)\s*\)?\s*=>\s*(?:\(|\{\s*return)\s*"
    r"\{(?P<members>(?:(?!\.\.\.|//|/\*)[^'\"`\\;])*)\}\s*(?:\)|;?\s*\})\s*\)\s*;?\s*\Z"
)
_INNERMOST_BRACKETS: Final = re.compile(r"\([^()\[\]{}]*\)|\[[^()\[\]{}]*\]|\{[^()\[\]{}]*\}")


def key_condition(query: Query, definition: Definition) -> Expression | None:
    """Return a condition on the key that all results of a query fulfil, or None if every group is needed."""
    if query.where is None:
        return None
    if any(isinstance(node, Call) and node.name not in _PLAIN_FUNCTIONS for node in walk(query.where)):
        return None
    keys = _key_fields(definition)
    on_key = tuple(node for node in _conjuncts(query.where) if _names_only(node, keys, query.source.alias))
    return And(on_key) if on_key else None


def _conjuncts(condition: Expression) -> Iterator[Expression]:
    if isinstance(condition, And):
        for operand in condition.operands:
            yield from _conjuncts(operand)
    else:
        yield condition


def _names_only(condition: Expression, keys: Collection[str], alias: str | None) -> bool:
    """Return whether all fields of a condition are among the keys."""
    paths: list[Path | None] = []
    for node in walk(condition):
        if isinstance(node, Path):
            paths.append(node)
        elif isinstance(node, Call) and node.arguments and isinstance(node.arguments[0], Literal):
            paths.append(as_path(node.arguments[0]))
    return all(path is not None and path.without(alias).text in keys for path in paths)


def _key_fields(definition: Definition) -> set[str]:
    """Return the fields of the results that certainly have the same terms in every part of a group."""
    if isinstance(definition, AutoIndexDefinition):
        return {group.path for group in definition.group_by}
    assert definition.reduce is not None, "only groups have a key"
    if definition.reduce_creates_fields:
        return set()
    if definition.type.startswith("JavaScript"):
        names = _copies_of_key(definition.reduce)
    else:
        names = _linq_key_fields(definition.reduce, tuple(definition.additional_sources.items()))
    return {name for name in names if not definition.options_of(name).is_text}  # a match in a text has a score


@lru_cache(REDUCES_CACHED)
def _linq_key_fields(text: str, sources: tuple[tuple[str, str], ...]) -> Sequence[str]:
    reduce = parse_reduce(text, sources=dict(sources))
    return () if reduce.keeps_rows else tuple(field.name for field in reduce.aggregates if field.kind == "key")


def _copies_of_key(script: str) -> Sequence[str]:
    """Return the members such as `name: g.key` or `city: g.key.city` of the result of a reduce in JavaScript."""
    match = _AGGREGATE.search(script)
    if match is None or script.count("aggregate") > 1:
        return []
    members, count = match["members"], 1
    while count:
        members, count = _INNERMOST_BRACKETS.subn("#", members)
    parts = [member.partition(":") for member in members.split(",")]
    names = [name.strip() for name, _, _ in parts]
    if any(bracket in members for bracket in "()[]{}") or len(set(names)) < len(names) or "#" in names:
        return []
    key = re.compile(rf"\s*{match['group']}\.key(?:\.\w+)*\s*")
    return [name.strip() for name, _, value in parts if key.fullmatch(value)]
