"""Finds the field names of an index whose map or reduce does not end directly in a `new { }`.

The names must be known at compile time. So the entry is traced back, through variables, conditions and list operations,
to each `new { }` that may have created it. The member names of such an object are its *shape*.
"""

from __future__ import annotations

from pynori.expr import tree
from pynori.expr.tree import Expression, Literal, Node, Variable

# The functions that return one item of their source.
_PICKS = frozenset(("first", "last", "first_or_null", "last_or_null"))
# The functions that return a list of unchanged items of their source.
_KEEPS = frozenset(("where", "order", "order_descending", "distinct", "reverse", "take", "skip", "intersect", "except"))


def shapes_of(value: Expression, within: Node) -> set[tuple[str, ...] | None]:
    """Return the shape of each object that a value may be. The set includes None if it may be some other non-null
    value.

    `within` is the tree that binds the value's variables, whose names must all be distinct.
    """
    return {
        tuple(name for name, _ in origin.fields) if isinstance(origin, tree.Record) else None
        for origin in _Origins(within).of(value, 0)
    }


class _Origins:
    """What the variables of a tree stand for. A depth of 0 means a value itself, 1 its items, 2 their items."""

    def __init__(self, within: Node) -> None:
        # For each variable, the expression that it comes from, and at which depth of that.
        self.bound: dict[str, tuple[Expression, int]] = {}
        self.known: dict[tuple[int, int], list[Expression]] = {}  # The results of `of`, by id(node) and depth.
        for node in tree.walk(within):
            if isinstance(node, tree.Let):
                self.bound[node.name] = node.value, 0
            elif isinstance(node, tree.Each):
                self.bound[node.name] = node.source, 1
            elif isinstance(node, tree.Sequence):
                self.bound[node.parameters[0]] = node.source, 1
                if node.function == "select_many" and node.body is not None:
                    self.bound[node.parameters[2]] = node.body, 1

    def of(self, node: Expression, depth: int) -> list[Expression]:
        """The nodes that may make the value at this depth."""
        key = id(node), depth
        if key not in self.known:
            sources = self.sources(node, depth)
            if sources is None:
                # The items of an untraceable value are unknown. INPUT stands for "anything but a `new { }`".
                self.known[key] = [Variable(tree.INPUT) if depth else node]
            else:
                self.known[key] = list(
                    {id(origin): origin for source in sources for origin in self.of(*source)}.values()
                )
        return self.known[key]

    def sources(self, node: Expression, depth: int) -> list[tuple[Expression, int]] | None:
        """Trace a node back by one step. Return the expressions and depths that it comes from, or None at an origin."""
        match node:
            case Literal(None):
                return []
            case Variable(name) if name in self.bound:
                bound_to, bound_depth = self.bound[name]
                return [(bound_to, bound_depth + depth)]
            case tree.Conditional(_, one, other) | tree.Coalesce(one, other):
                return [(one, depth), (other, depth)]
            case tree.Member(source, name):
                owners = self.of(source, 0)
                members = [dict(owner.fields).get(name) if isinstance(owner, tree.Record) else None for owner in owners]
                return [(member, depth) for member in members if member] if all(members) else None
            case tree.Index(source):
                return [(source, depth + 1)]
            case tree.Array(items) if depth:
                return [(item, depth - 1) for item in items]
            case tree.Call("concat" | "union", arguments):
                return [(argument, depth) for argument in arguments]
            case tree.Call(function, arguments) if function in _KEEPS:
                return [(arguments[0], depth)]
            case tree.Sequence():
                return _loop_sources(node, depth)
        return None


def _loop_sources(node: tree.Sequence, depth: int) -> list[tuple[Expression, int]] | None:
    """Do the work of `_Origins.sources` for a loop. `second` is the optional lambda that makes the results."""
    if node.function in _PICKS:
        return [(node.source, depth + 1)]
    if node.function in _KEEPS:
        return [(node.source, depth)]
    if node.body is None or not depth:
        return None
    if node.function == "select":
        return [(node.body, depth - 1)]
    if node.function == "select_many":
        return [(node.second, depth - 1) if node.second else (node.body, depth)]
    if node.function == "group" and depth > 1:
        return [(node.second, depth - 2) if node.second else (node.source, depth - 1)]
    return None
