"""Lowers (translates) the conditions of a query to trees of `pynori.expr`, which run natively on documents.

This evaluates conditions without an index, as in a `filter` clause. The rules are:

- An array satisfies a condition if one of its items does.
- Strings are compared case-sensitively, as in RavenDB's filters. Ids, `startsWith()` and `endsWith()` are
  case-sensitive only within `exact()`.
- Values of different types are neither equal nor ordered.
- A missing value is unequal to everything. However, a property of null or of a missing value equals null.

Parameters are not substituted but read at run time (`tree.PARAMETERS`), so a query's compiled program can be cached.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from pynori.errors import InvalidQuery
from pynori.expr import tree
from pynori.expr.tree import Expression as Node
from pynori.limits import RQL_DEPTH_MAX
from pynori.rql.ast import (
    And,
    Between,
    Call,
    Comparison,
    Expression,
    In,
    Literal,
    Load,
    Not,
    Or,
    Parameter,
    Path,
    as_path,
    is_id,
)
from pynori.rql.members import LENGTH, computed_name

OPERATORS: Final = {"=": "==", "<": "<", "<=": "<=", ">": ">", ">=": ">="}
DOTTED_DEPTH_MAX: Final = 3  # levels in which a filter looks for a name with dots that is not quoted
# `name`, `name[]`, `name[0]`, `name[][]`: a property, and how its array is entered.
_PART: Final = re.compile(r"(?P<name>.*?)(?P<items>(?:\[\d*\])*)\Z", re.DOTALL)
NULL: Final = tree.Literal(None)
Constant = None | bool | int | float | str


class Lowering:
    """Lowers the conditions of one query, whose calls have already been checked by calls.py.

    alias: the alias of the query's source.
    loads: the `load` clauses in their order. A later one may start from an earlier one.
    constant: evaluates a call such as now(), whose value is then built into the program. If None, such calls are
    refused.
    is_grouped: the documents are groups, whose property names are whole dotted paths.
    """

    def __init__(
        self,
        alias: str | None = None,
        loads: Sequence[Load] = (),
        constant: Callable[[Call], Constant] | None = None,
        *,
        is_grouped: bool = False,
    ) -> None:
        self._alias = alias
        self._loads: dict[str, Node] = {}
        self._constant = constant
        self._is_grouped = is_grouped
        self._depth = 0
        for load in loads:
            self._loads[load.alias] = self._loaded(load)

    def condition(self, node: Expression, exact: bool = False) -> Node:
        """Return a tree that is true if the condition holds. Raises InvalidQuery if the condition needs an index."""
        self._depth += 1
        if self._depth > RQL_DEPTH_MAX:
            raise InvalidQuery(f"conditions can be nested at most {RQL_DEPTH_MAX} levels deep (RQL_DEPTH_MAX)")
        lowered = self._condition(node, exact)
        self._depth -= 1
        return lowered

    def _condition(self, node: Expression, exact: bool) -> Node:
        if isinstance(node, And | Or):
            return self._joined(tree.And if isinstance(node, And) else tree.Or, node.operands, exact)
        if isinstance(node, Not):
            return tree.Not(self.condition(node.operand, exact))
        if isinstance(node, Literal) and isinstance(node.value, bool):
            return tree.Literal(node.value)
        if isinstance(node, Comparison):
            return self._comparison(node, exact)
        if isinstance(node, Between):
            item = tree.Variable("item")
            any_case = is_id(node.value) and not exact
            at_least = tree.Compare(">=", item, self.value(node.low), any_case, terms=True)
            at_most = tree.Compare("<=", item, self.value(node.high), any_case, terms=True)
            return self._any(self.field(node.value), tree.And(at_least, at_most))
        if isinstance(node, In):
            options = tuple(self.value(option) for option in node.options)
            any_case = is_id(node.value) and not exact
            return tree.Call("all_in" if node.every else "in", (self.field(node.value), *options), any_case, terms=True)
        if isinstance(node, Call):
            return self._call(node, exact)
        raise InvalidQuery(f"expected a condition at position {getattr(node, 'position', 0)}")

    def _joined(self, kind: type[tree.And] | type[tree.Or], operands: tuple[Expression, ...], exact: bool) -> Node:
        """Join the operands as a balanced tree, since the depth of a program is bounded."""
        if len(operands) == 1:
            return self.condition(operands[0], exact)
        middle = len(operands) // 2
        return kind(self._joined(kind, operands[:middle], exact), self._joined(kind, operands[middle:], exact))

    def _comparison(self, node: Comparison, exact: bool) -> Node:
        if node.operator == "!=":
            return tree.Not(self._comparison(replace(node, operator="="), exact))
        operator = OPERATORS[node.operator]
        left = self.field(node.left)
        any_case = is_id(node.left) and not exact
        if isinstance(node.right, Path) and not node.right.quoted:
            compared = tree.Compare(operator, left, tree.Variable("item"), any_case, terms=True)
            return self._any(self.field(node.right), compared)
        value = self.value(node.right)
        compared = tree.Compare(operator, left, value, any_case, terms=True)
        path = as_path(node.left)
        if node.operator != "=" or path is None or self._is_grouped or len(path.without(self._alias).parts) < 2:
            return compared
        # `a.b = null` also holds if `a` itself is null, unless there is a property with the name "a.b".
        lacks_holder: Node = tree.Compare("==", self._at(Path(path.parts[:-1])), NULL)
        for dotted in self._dotted(path):
            lacks_holder = tree.And(lacks_holder, tree.Not(tree.Call("exists", (dotted,))))
        return tree.Or(compared, tree.And(tree.Compare("==", value, NULL), lacks_holder))

    def _any(self, field: Node, condition: Node) -> Node:
        """A test whether the condition holds for one of the field's values, which it calls `item`."""
        return tree.Sequence("any", tree.Call("terms", (field,)), ("item", "", ""), condition)

    def _call(self, call: Call, exact: bool) -> Node:
        lower = CONDITIONS.get(call.name)
        if lower is None:
            raise InvalidQuery(f"{call.name}() needs an index and cannot be used in a filter. Move it to where.")
        return lower(self, call, exact)

    def _exact(self, call: Call, exact: bool) -> Node:
        return self.condition(call.arguments[0], exact=True)

    def _boost(self, call: Call, exact: bool) -> Node:
        return self.condition(call.arguments[0], exact)

    def _exists(self, call: Call, exact: bool) -> Node:
        return tree.Call("exists", (self.field(call.arguments[0]),))

    def _starts_with(self, call: Call, exact: bool) -> Node:
        return self._text_test("starts_with", call, exact)

    def _ends_with(self, call: Call, exact: bool) -> Node:
        return self._text_test("ends_with", call, exact)

    def _text_test(self, function: str, call: Call, exact: bool) -> Node:
        test = tree.Call(
            function, (tree.Variable("item"), self.value(call.arguments[1])), ignore_case=not exact, terms=True
        )
        return self._any(self.field(call.arguments[0]), test)

    # ---- fields and values

    def field(self, node: Expression) -> Node:
        """The value of a field, or an array of its values.

        Arrays on the way are entered, whether the path says so or not.
        """
        if is_id(node):
            return tree.DocumentId(self._root(as_path(node.arguments[0]) if node.arguments else None))
        path = as_path(node)
        if path is None:
            raise InvalidQuery(f"expected a field at position {getattr(node, 'position', 0)}")
        if not self._is_grouped:
            return self._nested_or_dotted(path)
        whole = tree.Member(tree.Variable(tree.INPUT), path.without(self._alias).text)
        return tree.Conditional(tree.Call("exists", (whole,)), whole, self._stored_or_computed(path))

    def _nested_or_dotted(self, path: Path) -> Node:
        """Return the value of `a.b`, which may be a nested property or a single property whose name has a dot.

        As in an automatic index, the dotted name wins if the query quotes it, or if the nested property does not exist.
        """
        value = self._stored_or_computed(path)
        for dotted in self._dotted(path):
            wins: Node = tree.Call("exists", (dotted,))
            if path.names == path.parts:
                wins = tree.And(wins, tree.Not(tree.Call("exists", (self._at(path),))))
            value = tree.Conditional(wins, dotted, value)
        return value

    def _dotted(self, path: Path) -> list[Node]:
        """Return the other readings of a path, in which a property's name contains dots.

        If the query quotes such a name, that is the only reading. Otherwise the last parts are joined into one name.
        """
        if path.names != path.parts and not path.quoted:
            return [self._at(Path(path.names))]
        alias_count = int(path.parts[0] == self._alias or path.parts[0] in self._loads)
        if "[" in path.parts[-1]:
            return []
        starts = [start for start in range(alias_count, len(path.parts) - 1) if "[" not in ".".join(path.parts[start:])]
        return [
            self._at(Path((*path.parts[:start], ".".join(path.parts[start:])))) for start in starts[:DOTTED_DEPTH_MAX]
        ]

    def _stored_or_computed(self, path: Path) -> Node:
        """Return the value at a path whose last part may be a computed property such as `Length` (see members.py)."""
        name = computed_name(path.parts[-1])
        if name is None or len(path.without(self._alias).parts) < 2 or (name == LENGTH and "[]" in path.text):
            return self._at(path)
        return self._computed(self._at(Path(path.parts[:-1])), path.parts[-1], name)

    def _computed(self, holder: Node, part: str, name: str) -> Node:
        """Return the value of `tags.length` or `at.Year`: the stored property `part` if it exists, or else computed."""
        computed: Node = tree.Member(holder, name)
        if name != LENGTH:
            of_item = tree.Member(tree.Variable("item"), name)
            computed = tree.Sequence("select", tree.Call("terms", (holder,)), ("item", "", ""), of_item)
        elif part.islower():  # JavaScript's `length`, which an object does not have
            is_array = tree.Compare("!=", tree.Member(holder, part, every=True), NULL)
            is_text = tree.Call("starts_with", (holder, tree.Literal("")), terms=True)
            computed = tree.Conditional(tree.Or(is_array, is_text), computed, tree.Member(holder, part))
        stored = tree.Member(holder, part, every=name != LENGTH)
        return tree.Conditional(tree.Call("exists", (stored,)), stored, computed)

    def _at(self, path: Path) -> Node:
        """Return the value at a path of the document, or of a loaded document if the path begins with its alias."""
        loaded = self._loads.get(path.parts[0])
        if loaded is not None:
            return self._members(loaded, path.parts[1:])
        return self._members(tree.Variable(tree.INPUT), path.without(self._alias).parts)

    def _loaded(self, load: Load) -> Node:
        """The document whose id stands at a path, or all of them."""
        ids = self.value(load.path) if isinstance(load.path, Parameter) else self._at(load.path)
        if load.written_id is not None:
            ids = tree.Coalesce(ids, tree.Literal(load.written_id))
        if not load.array:
            return tree.Load(ids)
        load_item = tree.Load(tree.Variable("item"))
        return tree.Sequence("select", tree.Call("terms", (ids,)), ("item", "", ""), load_item)

    def _root(self, path: Path | None) -> Node:
        """The document that an alias stands for."""
        if path is None or path.parts == (self._alias,):
            return tree.Variable(tree.INPUT)
        loaded = self._loads.get(path.parts[0])
        if loaded is None:
            raise InvalidQuery(f"'{path.text}' is not the alias of a document")
        return loaded

    def _members(self, source: Node, parts: tuple[str, ...]) -> Node:
        for part in parts:
            match = _PART.match(part)
            assert match is not None
            source = tree.Member(source, match["name"], every=True)
            for index in re.findall(r"\[(\d+)\]", match["items"]):
                source = tree.Index(source, tree.Literal(int(index)))
        return source

    def value(self, node: Expression) -> Node:
        """What a field is compared with: a literal, a parameter, the value of a call."""
        if isinstance(node, Literal):
            return tree.Literal(node.value)
        if isinstance(node, Parameter):
            return tree.Member(tree.Variable(tree.PARAMETERS), node.name)
        if isinstance(node, Path) and node.quoted:
            return tree.Literal(node.text)
        if isinstance(node, Call) and self._constant is not None:
            return tree.Literal(self._constant(node))
        raise InvalidQuery(f"expected a value at position {getattr(node, 'position', 0)}")


# What lowers each condition that needs no index.
CONDITIONS: Final[dict[str, Callable[[Lowering, Call, bool], Node]]] = {
    "exact": Lowering._exact,
    "boost": Lowering._boost,
    "exists": Lowering._exists,
    "startsWith": Lowering._starts_with,
    "endsWith": Lowering._ends_with,
}
