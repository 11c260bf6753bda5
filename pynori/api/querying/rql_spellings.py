"""Rewrites the tests of an RQL condition for a field that documents may have under several names."""

from __future__ import annotations

from collections.abc import Sequence

from pynori.rql import ast
from pynori.rql.ast import And, Between, Call, Comparison, Expression, In, Not, Or, Path

# The position of a part in a path, and all its names in documents, the one that counts first.
Rename = tuple[int, tuple[str, ...]]
_FIELD_TESTS = ("startsWith", "endsWith", "search", "regex", "lucene", "exists")


def tested_path(node: Expression) -> Path | None:
    """Return the field of a comparison, or of a function that tests one field."""
    if isinstance(node, Call) and node.name in ("fuzzy", "proximity") and node.arguments:
        return tested_path(node.arguments[0])
    is_function = isinstance(node, Call) and node.name in _FIELD_TESTS and node.arguments
    return ast.as_path(ast.children(node)[0]) if is_function or isinstance(node, Comparison | Between | In) else None


def under_each_name(test: Expression, path: Path, renames: Sequence[Rename]) -> Expression:
    """Return a condition that applies a test of a path to the property from which the class reads its value."""
    if not renames:
        return test
    (index, names), *inner_renames = renames
    if index:  # Within an object, RQL always finds `count` and `length`, as its size if need be. So they come last.
        names = tuple(sorted(names, key=lambda name: name.lower() in ("count", "length")))
    spellings = [_respelt(path, index, name) for name in names]
    tests = [
        under_each_name(_with_name(test, index, name), spelling, inner_renames)
        for name, spelling in zip(names, spellings, strict=True)
    ]
    if any("[" in part for part in path.parts[:index]):  # Each item of a list may have another name.
        return And(tuple(tests)) if isinstance(test, Comparison) and test.operator == "!=" else Or(tuple(tests))
    condition = tests.pop()  # It also decides about a document that has none of the names.
    for spelling, spelt_test in reversed(list(zip(spellings, tests, strict=False))):
        is_present = _is_present(spelling, index)
        condition = Or((And((spelt_test, is_present)), And((condition, Not(is_present)))))
    return condition


def has_former_name(path: Path, renames: Sequence[Rename]) -> list[Expression]:
    """Return conditions for the documents whose value for a path is under another name."""
    conditions: list[Expression] = []
    for index, names in renames:
        is_in_list = any("[" in part for part in path.parts[:index])
        overriding: list[Expression] = []
        for name in names:
            spelling = _respelt(path, index, name)
            is_present = _is_present(spelling, index)
            if spelling.parts != path.parts:
                conditions.append(And((is_present, *overriding)) if overriding and not is_in_list else is_present)
            overriding.append(Not(is_present))
    return conditions


def _is_present(path: Path, index: int) -> Expression:
    """The test of `Count` finds an empty list, which gives an index no value."""
    parts = (*path.parts[:index], path.parts[index].partition("[")[0])
    return Or((Call("exists", (Path(parts),)), Call("exists", (Path((*parts, "Count")),))))


def _respelt(path: Path, index: int, name: str) -> Path:
    if index >= len(path.parts):
        return path
    _, bracket, rest = path.parts[index].partition("[")
    return Path((*path.parts[:index], name + bracket + rest, *path.parts[index + 1 :]))


def _with_name(node: Expression, index: int, name: str) -> Expression:
    """Give another name to one part of the field of each test in a condition."""
    operands = ast.children(node)
    path = ast.as_path(operands[0]) if operands else None
    if path is None:
        return ast.with_children(node, lambda child: _with_name(child, index, name))
    return ast.with_children(node, lambda child: _respelt(path, index, name) if child is operands[0] else child)
