"""The base class of the lowering, which translates the C# syntax tree to an expression tree of `pynori.expr`.

Lowering a node gives a `Value`. That is an expression, or one of three things that exist only at compile time:

- `Known`, a *known object*: a `new { }` whose members can be accessed without building it.
- `Closure`: a lambda, which is inlined where it is applied.
- `Option`: a member of an enumeration or a culture, which selects a variant of a method.

`force` converts a value to an expression. An `Environment` maps the C# names that are in scope to their values.

The lowering is one object, whose class is built up in layers. Each inherits from the one before it: `Scope`,
`CallLowering` (calls.py), `ValueLowering` (values.py), `BodyLowering` (bodies.py), `HelperLowering` (helpers.py) and
`ChainLowering` (chains.py). A `place` is a location in the C# text, for error messages.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import NoReturn, TypeAlias

from pynori.errors import CompilationError
from pynori.expr import tree
from pynori.expr.tree import Expression, Literal, Member
from pynori.limits import LINQ_NODES_MAX
from pynori.linq import ast
from pynori.linq.tokens import failure


@dataclass(frozen=True, slots=True)
class Known:
    """A `new { }` whose members are known while lowering."""

    members: Mapping[str, Value]
    place: ast.Place


@dataclass(frozen=True, slots=True)
class Closure:
    """A lambda, with the environment in which it was written."""

    node: ast.Lambda
    environment: Environment


@dataclass(frozen=True, slots=True)
class Option:
    """A member of an enumeration or a culture (`functions.OPTIONS`), or another fact known only at compile time."""

    kind: str
    value: int | str


Value: TypeAlias = Expression | Known | Closure | Option
Environment: TypeAlias = Mapping[str, Value]


class Scope(ABC):
    """The state of lowering one definition: its text for error messages, and the variable names used so far."""

    def __init__(self, text: str, property_name: str) -> None:
        self.text = text
        self.property_name = property_name
        self.origin = ""  # The name of the additional source that `text` is, or "" for the definition itself.
        self.names: Counter[str] = Counter()
        self.node_count = 0

    @abstractmethod
    def lower(self, node: ast.Expression, environment: Environment) -> Value:
        """Translate a node of the syntax tree to a value."""

    def value(self, node: ast.Expression, environment: Environment) -> Expression:
        """Lower a node that must give a run-time expression."""
        return self.force(self.lower(node, environment))

    def error(self, message: str, place: ast.Place) -> CompilationError:
        return failure(self.text, place.offset, message, self.property_name, self.origin)

    def fail(self, message: str, place: ast.Place) -> NoReturn:
        raise self.error(message, place)

    def unique_name(self, name: str) -> str:
        """Return a variable name that is not used yet in this definition: `name`, then `name#2`, and so on."""
        self.names[name] += 1
        return name if self.names[name] == 1 else f"{name}#{self.names[name]}"

    def count_node(self, place: ast.Place) -> None:
        """Count a piece of work. A short text can stand for a huge tree, since it may use a value many times."""
        self.node_count += 1
        if self.node_count > LINQ_NODES_MAX:
            self.too_large(place)

    def too_large(self, place: ast.Place) -> NoReturn:
        self.fail(f"the definition expands to more than {LINQ_NODES_MAX} operations", place)

    def force(self, value: Value) -> Expression:
        """Convert a value to an expression. A known object becomes a record, and a lambda is an error."""
        if isinstance(value, Known):
            self.count_node(value.place)
            members = tuple((name, self.force(inner)) for name, inner in value.members.items())
            return tree.Record(members, value.place.position)
        if isinstance(value, Closure):
            self.fail("a lambda is not expected here", value.node.place)
        return Literal(value.value) if isinstance(value, Option) else value

    def member(self, target: Value, name: str, place: ast.Place) -> Value:
        """Lower `target.name`. The member of a known object is looked up now, and any other at run time."""
        if not isinstance(target, Known):
            return Member(self.force(target), name, position=place.position)
        if name not in target.members:
            self.fail(f"the object has no member '{name}'", place)
        return target.members[name]

    def closure(self, value: Value, counts: tuple[int, ...], place: ast.Place) -> Closure:
        """Return the value, after checking that it is a lambda whose number of parameters is among `counts`."""
        if not isinstance(value, Closure):
            self.fail("expected a lambda: x => ...", place)
        parameters = value.node.parameters
        if len(parameters) not in counts:
            self.fail(f"expected a lambda with {counts[0]} parameter{'s' * (counts[0] > 1)}", value.node.place)
        if len(set(parameters)) != len(parameters):
            self.fail("two parameters of a lambda have the same name", value.node.place)
        return value

    def apply(self, function: Value, place: ast.Place, *arguments: Value) -> Value:
        """Inline a lambda: lower its body with the parameters bound to these arguments."""
        closure = self.closure(function, (len(arguments),), place)
        node = closure.node
        variables = {name: self.member(arguments[0], name, place) for name in node.variables}
        parameters = dict(zip(node.parameters, arguments, strict=True))
        return self.lower(node.body, {**closure.environment, **variables, **parameters})
