"""Compiles the values and conditions of RQL into the trees of a plan (`documents/scan_plans.py`).

A *scope* says what a field means. In a `RowScope` it is read from the document. Each array with `[]` on its way becomes
a loop, unless an enclosing loop has that array already, whose item it then takes.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from pynori.documents.scan_plans import DOCUMENT, LENGTH_MAX, TIME_PARTS, Tree, position_in
from pynori.errors import InvalidQuery
from pynori.letters import to_lower
from pynori.limits import RQL_DEPTH_MAX
from pynori.queries.reports.values import decimal_of, from_json, ticks_of, to_json
from pynori.queries.values import FUNCTIONS, Values
from pynori.rql import ast
from pynori.rql.ast import And, Between, Call, Comparison, Expression, In, Literal, Not, Or, Parameter, Path, Query
from pynori.rql.calls import check_arguments
from pynori.rql.format import format_expression
from pynori.rql.functions import OPERATORS, REPORT_VALUES
from pynori.text.filters import lower

STORED: Final = ("slot", "member", "at", "load", "metadata")  # the operators whose value may be an array
_NUMBER: Final = re.compile(r"-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d{1,3})?", re.ASCII)
_BRACKETS: Final = re.compile(r"\[(\d{0,9})\]", re.ASCII)
_STRING_TESTS: Final = {"startsWith": "starts", "endsWith": "ends"}


def is_constant(node: Expression) -> bool:
    return isinstance(node, Literal | Parameter) or (isinstance(node, Call) and node.name in FUNCTIONS)


def constant_tree(value: Any) -> Tree:
    return "constant", to_json(value).decode()


def check_argument_count(call: Call, counts: Sequence[int], takes: str) -> None:
    if len(call.arguments) not in counts:
        raise InvalidQuery(f"{call.name}() takes {takes}")


class Scope(ABC):
    """Its methods raise InvalidQuery."""

    def __init__(self, values: Values) -> None:
        self.values = values

    @abstractmethod
    def _field(self, node: Expression) -> Tree | None:
        """Return the tree of an expression that this scope provides, or None if it is computed from its parts."""

    @abstractmethod
    def _for_any(self, operands: Sequence[Expression], test: Callable[..., Tree]) -> Tree:
        """Return the condition that some values of the operands pass a test, which gets a tree for each."""

    # ---- values

    def value(self, node: Expression) -> Tree:
        if is_constant(node):
            return constant_tree(self._constant(node))
        if (tree := self._field(node)) is not None:
            return tree
        if isinstance(node, Call) and node.name in OPERATORS:
            return node.name, *map(self.value, node.arguments)
        if not isinstance(node, Call) or (name := to_lower(node.name)) not in REPORT_VALUES:
            raise InvalidQuery(f"a report cannot compute {format_expression(node):.100} here")
        check_argument_count(node, *REPORT_VALUES[name])
        if name in TIME_PARTS:
            return "part", self.value(node.arguments[0]), TIME_PARTS.index(name)
        if name == "substring":
            start, count, *_ = *map(self._length, node.arguments[1:]), LENGTH_MAX
            return name, self.value(node.arguments[0]), start, count
        return name, *map(self.value, node.arguments)

    def _length(self, node: Expression) -> int:
        length = self.values.count(node, "a position or a length of substring()")
        return LENGTH_MAX if length is None else min(length, LENGTH_MAX)

    def _constant(self, node: Expression) -> Any:
        if isinstance(node, Call):
            check_arguments(node)
        if isinstance(node, Literal) and node.digits:
            return decimal_of(node.digits)
        return from_json(self.values.json_of(node).decode())

    # ---- conditions

    def condition(self, node: Expression, is_exact: bool = False) -> Tree:
        match node:
            case And() | Or():
                operands = [self.condition(operand, is_exact) for operand in node.operands]
                return "and" if isinstance(node, And) else "or", *operands
            case Not():
                return "not", self.condition(node.operand, is_exact)
            case Literal(value=bool()):
                return ("and",) if node.value else ("or",)
            case Comparison(operator="!="):
                return "not", self._compare(node.left, [("=", node.right)], is_exact)
            case Comparison():
                return self._compare(node.left, [(node.operator, node.right)], is_exact)
            case Between():
                return self._compare(node.value, [(">=", node.low), ("<=", node.high)], is_exact)
            case In():
                return self._among(node, is_exact)
            case Call(name="exact", arguments=(inner,)):
                return self.condition(inner, is_exact=True)
            case Call(name="exists", arguments=(field,)):
                return self._for_any([ast.as_path(field) or field], lambda tree: ("exists", tree))
            case Call(arguments=(field, part)) if node.name in _STRING_TESTS:
                text = self.values.text(part, f"the second argument of {node.name}()")
                test = partial(_test_of_string, _STRING_TESTS[node.name], text, is_exact)
                return self._for_any([ast.as_path(field) or field], test)
        raise InvalidQuery(
            f"a report cannot test {format_expression(node):.100}. "
            "It takes comparisons, in, between, exists(), startsWith(), endsWith() and exact()."
        )

    def _among(self, node: In, is_exact: bool) -> Tree:
        options = list(flattened([self._constant(option) for option in node.options]))
        lists = [[option] for option in options] if node.every and options else [options]
        return "and", *(self._for_any([node.value], partial(_test_of_constants, "=", part, is_exact)) for part in lists)

    def _compare(self, left: Expression, bounds: list[tuple[str, Expression]], is_exact: bool) -> Tree:
        def test(tree: Tree, *bound_trees: Tree) -> Tree:
            pairs = zip(bounds, bound_trees, strict=True)
            return "and", *(_comparison(sign, tree, bound, is_exact) for (sign, _), bound in pairs)

        return self._for_any([left, *(bound for _, bound in bounds)], test)


def flattened(value: Any) -> Iterator[Any]:
    if isinstance(value, list):
        for item in value:
            yield from flattened(item)
    else:
        yield value


def _comparison(sign: str, left: Tree, right: Tree, is_exact: bool) -> Tree:
    if right[0] != "constant":
        return _test(sign, *(("time", tree) if is_exact else ("lower", ("time", tree)) for tree in (left, right)))
    constants = list(flattened(from_json(right[1])))
    if len(constants) != 1:
        raise InvalidQuery("a field cannot be compared with an array. Use `in` to compare it with several values.")
    return _test_of_constants(sign, constants, is_exact, left)


def _test(sign: str, left: Tree, *right: Tree) -> Tree:
    if sign[0] == ">":
        return sign.replace(">", "<"), *right, left
    return "in" if sign == "=" else sign, left, *right


def _test_of_string(name: str, text: str, is_exact: bool, tree: Tree) -> Tree:
    return (name, tree, constant_tree(text)) if is_exact else (name, ("lower", tree), constant_tree(lower(text)))


def _test_of_constants(sign: str, constants: list[Any], is_exact: bool, tree: Tree) -> Tree:
    """Compare a timestamp as a point in time, and another string also as the value that it spells."""
    times = []
    plain = []
    for constant in constants:
        if isinstance(constant, dict):
            raise InvalidQuery("a report cannot compare a field with an object. Compare its properties.")
        if ticks_of(constant) is not None:
            times.append(("time", constant_tree(constant)))
        else:
            plain += _readings_of(lower(constant) if isinstance(constant, str) and not is_exact else constant)
    tests = [_test(sign, ("time", tree), *times)] if times else []
    if not is_exact and str in map(type, plain):
        tree = "lower", tree
    if sign != "=":
        tests += [_test(sign, tree, constant_tree(constant)) for constant in plain]
    elif plain:
        tests.append(_test(sign, tree, *map(constant_tree, plain)))
    return "or", *tests


def _readings_of(constant: Any) -> list[Any]:
    if isinstance(constant, bool):
        return [constant, to_json(constant).decode()]
    if isinstance(constant, str) and (constant in ("true", "false") or _NUMBER.fullmatch(constant)):
        return [constant, from_json(constant)]
    return [constant]


class RowScope(Scope):
    """`loops` begins with the enclosing ones, and grows. `named` has the trees that some names stand for."""

    def __init__(self, query: Query, values: Values, loops: Sequence[Tree], named: Mapping[str, Tree]) -> None:
        super().__init__(values)
        self._query = query
        self._named = named
        self._outer_count = len(loops)
        self.loops = list(loops)

    def _inner(self) -> RowScope:
        return RowScope(self._query, self.values, self.loops, self._named)

    def _enclosed(self, loop_name: str, tree: Tree) -> Tree:
        """Put a tree into the loops that this scope has added."""
        for items in reversed(self.loops[self._outer_count :]):
            tree = loop_name, items, tree
        return tree

    def _item_of(self, items: Tree) -> Tree:
        return "slot", 1 + position_in(self.loops, items)

    def _single(self, node: Expression) -> Tree:
        """Return the tree of a value. A field that has an array gives each of its items, or that of the group."""
        tree = self.value(node)
        if ("entries", tree) in self.loops[: self._outer_count]:
            return self._item_of(("entries", tree))
        return self._item_of(tree) if tree[0] in STORED else tree

    def _for_any(self, operands: Sequence[Expression], test: Callable[..., Tree]) -> Tree:
        inner = self._inner()
        return inner._enclosed("any", test(*map(inner._single, operands)))

    def input(self, node: Expression) -> Tree:
        inner = self._inner()
        return inner._enclosed("each", inner._single(node))

    def _field(self, node: Expression) -> Tree | None:
        if isinstance(node, Path):
            return self._named.get(node.text) or self._path(node, self._query.loads)
        if ast.is_id(node) and node.arguments in ((), (Path((self._query.source.alias or "",)),)):
            return ("id",)
        return None

    def _path(self, path: Path, loads: Sequence[ast.Load]) -> Tree:
        """Return the tree of a path, which may begin at the alias of one of these loads."""
        if len(path.parts) + path.text.count("[") > RQL_DEPTH_MAX:
            raise InvalidQuery(f"a path of a report must have at most {RQL_DEPTH_MAX} steps (RQL_DEPTH_MAX)")
        if self._load_named(path, loads) is not None:
            raise InvalidQuery(f"'{path.text}' is a loaded document. Use its fields, or test exists({path.text}).")
        for position, load in enumerate(loads):
            if load.alias == path.parts[0].removesuffix("[]") and len(path.parts) > 1 and not path.quoted:
                return self._follow(self._loaded(position), path.parts[1:])
        return self._follow(DOCUMENT, path.without(self._query.source.alias).parts)

    def _load_named(self, path: Path, loads: Sequence[ast.Load]) -> int | None:
        """Return the position of the load whose alias is all of a path."""
        positions = (position for position, load in enumerate(loads) if load.alias == path.text.removesuffix("[]"))
        return None if path.quoted else next(positions, None)

    def _loaded(self, position: int) -> Tree:
        loads = self._query.loads
        load = loads[position]
        id = self._path(load.path, loads[:position]) if isinstance(load.path, Path) else self.value(load.path)
        if load.written_id is not None:
            id = constant_tree(load.written_id)
        return "load", self._item_of(id) if load.array else id

    def _follow(self, tree: Tree, parts: Sequence[str]) -> Tree:
        if parts[0] == "@metadata":
            tree = "metadata", tree
            parts = parts[1:]
        for number, piece in enumerate(_BRACKETS.split(".".join(parts))):
            if number % 2:
                tree = ("at", tree, int(piece)) if piece else self._item_of(("entries", tree))
            elif piece:
                tree = "member", tree, piece.removeprefix(".")
        return tree
