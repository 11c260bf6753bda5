"""The syntax tree of a C# index definition, before any names are resolved.

It has expressions, the clauses of LINQ queries, and the statements of helper methods. Every node has a `Place`.
"""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal
from typing import TypeAlias


@dataclass(frozen=True, slots=True)
class Place:
    """Where a node begins in the source.

    `offset` is an index into the text, for compilation errors. `position` is the line and column packed into one
    number, which compiled programs keep for errors at run time.
    """

    offset: int
    position: int


@dataclass(frozen=True, slots=True)
class Name:
    """A variable, a function or a class."""

    name: str
    place: Place


@dataclass(frozen=True, slots=True)
class Constant:
    """A literal."""

    value: bool | int | float | Decimal | str | None
    place: Place


@dataclass(frozen=True, slots=True)
class Access:
    """`target.name`."""

    target: Expression
    name: str
    place: Place


@dataclass(frozen=True, slots=True)
class Item:
    """`target[key]`."""

    target: Expression
    key: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class Invocation:
    """`function(arguments)`; function is a Name or an Access. type_argument: the first of `function<...>`."""

    function: Expression
    arguments: tuple[Expression, ...]
    place: Place
    type_argument: str = ""


@dataclass(frozen=True, slots=True)
class Named:
    """The argument `name: value`."""

    name: str
    value: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class Lambda:
    """`x => body`.

    `variables` is set for lambdas that are generated from a query. It lists the members of the first parameter that the
    body uses as if they were variables (see clauses.py).
    """

    parameters: tuple[str, ...]
    body: Expression
    place: Place
    variables: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class NewObject:
    """`new { a = x, y.b }`: names and values."""

    members: tuple[tuple[str, Expression], ...]
    place: Place


@dataclass(frozen=True, slots=True)
class NewArray:
    """`new object[] { ... }`, `new[] { ... }`."""

    items: tuple[Expression, ...]
    place: Place


@dataclass(frozen=True, slots=True)
class NewInstance:
    """`new Type(arguments) { initializer }`. An item of a dictionary is a new KeyValuePair."""

    type: str
    arguments: tuple[Expression, ...]
    place: Place
    initializer: NewArray | NewObject | None = None


@dataclass(frozen=True, slots=True)
class Unary:
    """`!x`, `-x`, `+x`, `~x`."""

    operator: str
    operand: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class Binary:
    """Arithmetic, comparisons, `&&`, `||`, `??`."""

    operator: str
    left: Expression
    right: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class Ternary:
    """`test ? yes : no`."""

    test: Expression
    yes: Expression
    no: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class CastTo:
    """`(Type) operand`; type without name space and `?`."""

    type: str
    operand: Expression
    place: Place
    is_nullable: bool = False


@dataclass(frozen=True, slots=True)
class Default:
    """`default(Type)`; type without name space."""

    type: str
    place: Place


@dataclass(frozen=True, slots=True)
class TypeOf:
    """`typeof(Type)`."""

    type: str
    place: Place


@dataclass(frozen=True, slots=True)
class From:
    """`from name in source`."""

    name: str
    source: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class LetClause:
    """`let name = value`."""

    name: str
    value: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class Where:
    """`where condition`."""

    condition: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class OrderBy:
    """`orderby key [descending], ...`: each key, and whether it descends."""

    keys: tuple[tuple[Expression, bool], ...]
    place: Place


@dataclass(frozen=True, slots=True)
class Join:
    """`join name in source on outer_key equals inner_key [into group]`."""

    name: str
    source: Expression
    outer_key: Expression
    inner_key: Expression
    group: str | None
    place: Place


@dataclass(frozen=True, slots=True)
class SelectInto:
    """`select value into name`."""

    value: Expression
    name: str
    place: Place


@dataclass(frozen=True, slots=True)
class GroupInto:
    """`group element by key into name`."""

    element: Expression
    key: Expression
    name: str
    place: Place


@dataclass(frozen=True, slots=True)
class Query:
    """`from ... select value`; the first clause is a From."""

    clauses: tuple[Clause, ...]
    value: Expression
    place: Place


# ---- only in helper methods. A statement is an expression whose value nobody uses.


@dataclass(frozen=True, slots=True)
class Block:
    """`{ statements }`."""

    statements: tuple[Expression, ...]
    place: Place


@dataclass(frozen=True, slots=True)
class Body:
    """The block of a lambda."""

    block: Block
    place: Place


@dataclass(frozen=True, slots=True)
class Discard:
    """An expression as a statement."""

    value: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class Declaration:
    """`Type a = value, b`."""

    type: str
    variables: tuple[tuple[str, Expression | None], ...]
    place: Place


@dataclass(frozen=True, slots=True)
class Assignment:
    """`target operator= value`. `++` is represented as `+= 1`, and `gives_old` is true for the postfix form."""

    target: Expression
    operator: str
    value: Expression
    place: Place
    gives_old: bool = False


@dataclass(frozen=True, slots=True)
class Out:
    """The argument `out Type name`; type is empty for a variable that exists."""

    type: str
    name: str
    place: Place


@dataclass(frozen=True, slots=True)
class If:
    """`if` with each `else if` as conditions and statements, and its `else`."""

    branches: tuple[tuple[Expression, Expression], ...]
    otherwise: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class Switch:
    """A switch statement, a switch expression, or an `is` test. Each case is a condition and its result."""

    subject: Expression
    cases: tuple[tuple[Expression, Expression], ...]
    otherwise: Expression
    place: Place
    is_statement: bool = False


@dataclass(frozen=True, slots=True)
class Loop:
    """`for (first; condition; steps) body`, `while` and `do`."""

    first: tuple[Expression, ...]
    condition: Expression
    steps: tuple[Expression, ...]
    body: Expression
    place: Place
    tests_first: bool = True


@dataclass(frozen=True, slots=True)
class ForEach:
    """`foreach (Type name in source) body`."""

    type: str
    name: str
    source: Expression
    body: Expression
    place: Place


@dataclass(frozen=True, slots=True)
class Leave:
    """A jump. `kind` is `return`, `break`, `continue`, `yield`, or `throw`, whose value is the message."""

    kind: str
    value: Expression | None
    place: Place


Clause: TypeAlias = From | LetClause | Where | OrderBy | Join | SelectInto | GroupInto
Expression: TypeAlias = (
    Name | Constant | Access | Item | Invocation | Lambda | NewObject | NewArray | NewInstance | Unary | Binary
    | Ternary | CastTo | Default | TypeOf | Named | Query
    | Block | Body | Discard | Declaration | Assignment | Out | If | Switch | Loop | ForEach | Leave
)  # fmt: skip
