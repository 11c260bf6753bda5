"""Rewrites the tests of `@class` in an RQL condition, so that each mark of a class also finds its other marks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from pynori.api.mapping.contents import shapes_within
from pynori.api.mapping.history import marks_of
from pynori.api.mapping.marks import CLASS
from pynori.rql import ast, format_query, parse
from pynori.rql.ast import And, Comparison, Expression, In, Literal, Not, Or, Parameter


def is_mark_test(node: Expression) -> bool:
    """Return whether a node compares a mark with `=`, `!=` or `in`."""
    if isinstance(node, Comparison):
        path = ast.as_path(node.left) if node.operator in ("=", "!=") else None
    else:
        path = ast.as_path(node.value) if isinstance(node, In) and not node.every else None
    return path is not None and path.parts[-1] == CLASS


def with_former_marks(kind: Any, text: str, parameters: Mapping[str, Any]) -> str:
    """Return the text of a query that tests marks, in which all marks of a class count as equal."""
    query = parse(text)
    assert query.where is not None
    classes = dict.fromkeys(shape.of for base in shapes_within(kind) for shape in base.family())
    marks_by_class = [marks for marks in map(marks_of, classes) if marks[1:]]

    def complete(node: Expression) -> Expression:
        if not is_mark_test(node):
            return ast.with_children(node, complete)
        given = list(_operands_of(node, parameters))
        matching = (marks for marks in marks_by_class if any(mark in given for mark in marks))
        if not (options := tuple(Literal(mark) for marks in matching for mark in marks)):
            return node
        has_mark = In(ast.children(node)[0], options)
        is_negated = isinstance(node, Comparison) and node.operator == "!="
        return And((node, Not(has_mark))) if is_negated else Or((node, has_mark))

    where = complete(query.where)
    return text if where == query.where else format_query(replace(query, where=where))


def _operands_of(test: Expression, parameters: Mapping[str, Any]) -> Iterator[Any]:
    for operand in ast.children(test)[1:]:
        if isinstance(operand, Parameter):
            value = parameters.get(operand.name)
            yield from value if isinstance(value, list | tuple | set | frozenset) else [value]
        elif isinstance(operand, Literal):
            yield operand.value
        elif isinstance(operand, ast.Path) and operand.quoted:
            yield operand.text
