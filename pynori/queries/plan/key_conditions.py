"""Finds the conditions of a map-reduce query that each shard can test on its own part of a group.

A shard has only a part of each group, so it cannot test a condition on a sum or a count. A group's key is the same on
every shard, though. Testing conditions on the key there saves sending and merging groups that cannot match. To know
which fields of a result are copies of the key, this module inspects the reduce. When in doubt, it assumes that none is.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache
from typing import Final

from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.tables import Definition
from pynori.js_syntax.code import Code
from pynori.js_syntax.tokens import NAME, PROPERTY
from pynori.rql.ast import And, Call, Expression, Literal, Path, Query, as_path, walk

REDUCES_CACHED: Final = 256
# Functions whose result for a group does not depend on the other groups, as scores and nearest neighbours do.
_PLAIN_FUNCTIONS: Final = frozenset(("exact", "exists", "startsWith", "endsWith", "regex"))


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
    from pynori.linq.lower import parse_reduce  # only static indexes need the compiler

    reduce = parse_reduce(text, sources=dict(sources))
    return () if reduce.keeps_rows else tuple(field.name for field in reduce.aggregates if field.kind == "key")


@lru_cache(REDUCES_CACHED)
def _copies_of_key(script: str) -> Sequence[str]:
    """Return the members such as `name: g.key` or `city: g.key.city` of the result of a reduce in JavaScript."""
    code = Code(script)
    result = _aggregate_result(code) if code.is_certain else None
    if result is None:
        return ()
    group, opening = result
    members = code.items(opening)
    if not all(_has_plain_name(code, member) for member in members):
        return ()  # A spread, a computed name or an accessor may replace a copy.
    names = [code[member.start].value for member in members]
    if len(set(names)) < len(names):
        return ()
    # A member is a range of token positions, and `member[2:]` is its value, after the name and the colon.
    return tuple(name for name, member in zip(names, members, strict=True) if _is_key(code, member[2:], group))


def _aggregate_result(code: Code) -> tuple[str, int] | None:
    """Return the parameter and the position of the object in a last call `.aggregate(g => ({ ... }))`.

    The function may also be `g => { return { ... } }`. Return None for any other reduce.
    """
    calls = [position for position, token in enumerate(code.tokens) if token.text == "aggregate"]
    if len(calls) != 1 or not code.has(calls[0] - 1, ".", "aggregate", "("):
        return None
    position = calls[0] + 2
    has_parentheses = code.has(position, "(") and code.has(position + 2, ")")
    group = code[position + 1 if has_parentheses else position]
    position += 3 if has_parentheses else 1
    if code.has(position, "=>", "(", "{"):
        opening = position + 2
    elif code.has(position, "=>", "{", "return", "{"):
        opening = position + 3
    else:
        return None
    rest = [token.text for token in code.tokens[code.closing(opening) + 1 :] if token.text != ";"]
    # Only closing brackets may follow, or something could still change the result.
    return (group.text, opening) if rest in ([")", ")"], ["}", ")"]) else None


def _has_plain_name(code: Code, member: range) -> bool:
    """Return whether a member of an object literal is `name: value`, or a name alone."""
    return code[member.start].kind == NAME and (len(member) == 1 or code.has(member.start + 1, ":"))


def _is_key(code: Code, value: range, group: str) -> bool:
    """Return whether a value is `group.key`, perhaps with further properties."""
    is_path = all(code[position].text == "." or code[position].kind == PROPERTY for position in value[1:])
    return len(value) >= 3 and is_path and code.has(value.start, group, ".", "key")
