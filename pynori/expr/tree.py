"""The expression tree: immutable nodes for conditions, computed fields and the maps of indexes.

C# and RQL are translated to these nodes. `compile` turns them into a program for `pynori_core.expressions`, `fold`
simplifies them, and `describe` prints them. The engine's `evaluate.pxd` defines the exact meaning of each node, at the
operation of the same name.

There are two sorts of nodes. A *value* computes something, such as a condition. A *stage* is one step of a pipeline and
points to the next. A map is a chain of stages that ends in an Output.

Variables are named, and an inner one hides an outer one of the same name. INPUT is what the program runs on: a
document, or the list of results that a reduce takes. PARAMETERS is an object with the query's parameters. A node's
`position` locates it in its source, and is ignored when nodes are compared.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, fields, replace
from decimal import Decimal
from typing import Any, Final, TypeAlias, cast

INPUT: Final = "$input"
PARAMETERS: Final = "$parameters"

LINE_SHIFT: Final = 12  # POSITION_COLUMN_BITS of expressions/values.pxd
COLUMN_MAX: Final = (1 << LINE_SHIFT) - 1


def position_of(line: int, column: int) -> int:
    """Pack a line and a column, both counted from 1, into one number."""
    return (min(line, (1 << 20) - 1) << LINE_SHIFT) | min(column, COLUMN_MAX)


# ---------------------------------------------------------------- values


@dataclass(frozen=True, slots=True)
class Literal:
    """A constant. A Decimal computes exactly; an int is of 64 bits."""

    value: bool | int | float | Decimal | str | None
    position: int = field(default=0, compare=False)

    def __eq__(self, other: object) -> bool:
        # 1, 1.0 and true are three different constants.
        return isinstance(other, Literal) and type(self.value) is type(other.value) and self.value == other.value

    def __hash__(self) -> int:
        return hash((type(self.value), self.value))


@dataclass(frozen=True, slots=True)
class Variable:
    """INPUT, PARAMETERS, or what a stage or a lambda around it binds."""

    name: str
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Member:
    """`source.name`, which is missing if there is no such member.

    With `every`, an array gives the list of its items' members.
    """

    source: Expression
    name: str
    every: bool = False
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Index:
    """`source[key]`: an item by its position, a member by its name."""

    source: Expression
    key: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Metadata:
    """The metadata of a document."""

    document: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class DocumentId:
    """The id of a document, as it is spelt."""

    document: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Not:
    """True for everything but true."""

    operand: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Negate:
    """Minus a number or a time span."""

    operand: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class And:
    """Both are true; the right one is computed only if the left one is."""

    left: Expression
    right: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Or:
    """One is true; the right one is computed only if the left one is not."""

    left: Expression
    right: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Conditional:
    """`test ? yes : no`."""

    test: Expression
    yes: Expression
    no: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Coalesce:
    """The left value, unless it is null or missing."""

    left: Expression
    right: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Arithmetic:
    """operator: one of ARITHMETIC. null_is_zero: on the right of a number, null and missing count as 0.

    is_typed: as in code with static types. A character is its code, unless a string is joined with it.
    """

    operator: str
    left: Expression
    right: Expression
    position: int = field(default=0, compare=False)
    null_is_zero: bool = False
    is_typed: bool = False


@dataclass(frozen=True, slots=True)
class Compare:
    """operator: one of COMPARISONS.

    terms: compare as an index compares its terms. An array on the left fulfils the comparison when one of its items
    does. A missing value equals nothing, and is not unequal either. is_typed: beside a number, a character is its code.
    """

    operator: str
    left: Expression
    right: Expression
    ignore_case: bool = False
    terms: bool = False
    position: int = field(default=0, compare=False)
    is_typed: bool = False


@dataclass(frozen=True, slots=True)
class Cast:
    """Converts a value to one of the types in CASTS. Null stays null."""

    type: str
    operand: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Record:
    """An object made of named values."""

    fields: tuple[tuple[str, Expression], ...]
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Array:
    """A list of values."""

    items: tuple[Expression, ...]
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Call:
    """Calls one of `pynori_core.expressions.FUNCTIONS`.

    For a function that compares, `terms` means the same as in Compare.
    """

    function: str
    arguments: tuple[Expression, ...]
    ignore_case: bool = False
    terms: bool = False
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Sequence:
    """A LINQ-style operation on a sequence, such as "select" or "sum". `function` is one of SEQUENCES.

    parameters: the variables that `body` and `second` can use, with "" for an unused one. They are the item, its index,
    and either the inner item of select_many or the accumulator of fold.
    body: the body of the operation's lambda, if it has one.
    second: the result selector of select_many, the element selector of group, or the initial value of fold.
    """

    function: str
    source: Expression
    parameters: tuple[str, str, str] = ("", "", "")
    body: Expression | None = None
    second: Expression | None = None
    position: int = field(default=0, compare=False)


# As the collection of a Load: the id is a key of compare-exchange values.
COMPARE_EXCHANGE: Final = "@compare-exchange"


@dataclass(frozen=True, slots=True)
class Load:
    """Loads a document by its id, or several by a list of ids. One that is not in `collection` counts as missing.

    is_followed: whether the reference is reported together with its collection. It is false for
    NoTracking.LoadDocument.
    """

    id: Expression
    collection: Expression | None = None
    position: int = field(default=0, compare=False)
    is_followed: bool = True


@dataclass(frozen=True, slots=True)
class Mark:
    """A value that an index treats specially, such as a boosted value or a geospatial point. `kind` is one of MARKS."""

    kind: str
    value: Expression
    second: Expression | None = None
    position: int = field(default=0, compare=False)


# ---------------------------------------------------------------- statements: values that are computed for what they do


@dataclass(frozen=True, slots=True)
class Block:
    """Evaluates its items in order, and has the value of the last."""

    items: tuple[Expression, ...]
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Assign:
    """Assigns a value to a variable of a routine, and has that value."""

    name: str
    value: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Repeat:
    """Evaluates the body repeatedly, until a Jump leaves it."""

    body: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Label:
    """The value of the body, or that of a Jump to this name within it."""

    name: str
    body: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Jump:
    """Leave the Label of this name, with a value."""

    name: str
    value: Expression
    position: int = field(default=0, compare=False)


@dataclass(eq=False, slots=True)
class Routine:
    """A function that an Invoke calls. It is not part of a tree, and its body is set later so that it can recurse.

    variables: its parameters, followed by its local variables.
    is_constant: it runs only once for each input, and its value is reused.
    """

    name: str
    variables: list[str] = field(default_factory=list)
    body: Expression = field(default=Literal(None), repr=False)
    is_constant: bool = False


@dataclass(frozen=True, slots=True)
class Invoke:
    """The value of a routine for these arguments."""

    routine: Routine
    arguments: tuple[Expression, ...]
    position: int = field(default=0, compare=False)


# ---------------------------------------------------------------- stages


@dataclass(frozen=True, slots=True)
class Let:
    """Binds a value to a name, and continues with the next stage."""

    name: str
    value: Expression
    next: Stage
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Filter:
    """Go on only if the condition is true."""

    condition: Expression
    next: Stage
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Each:
    """Runs the next stage once for each item, bound to `name`. Its position is bound to `index_name`, unless ""."""

    name: str
    source: Expression
    next: Stage
    index_name: str = ""
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Output:
    """Emits an index entry with these fields."""

    fields: tuple[tuple[str, Expression], ...]
    position: int = field(default=0, compare=False)


Expression: TypeAlias = (
    Literal | Variable | Member | Index | Metadata | DocumentId | Not | Negate | And | Or | Conditional | Coalesce
    | Arithmetic | Compare | Cast | Record | Array | Call | Sequence | Load | Mark
    | Block | Assign | Repeat | Label | Jump | Invoke
)  # fmt: skip
Stage: TypeAlias = Let | Filter | Each | Output
Node: TypeAlias = Expression | Stage

# Words of the nodes and their numbers in a program; see the enums in evaluate.pxd and values.pxd of the engine.
ARITHMETIC: Final = {"+": 1, "-": 2, "*": 3, "/": 4, "%": 5, "&": 6, "|": 7, "^": 8, "<<": 9, ">>": 10}
COMPARISONS: Final = {"==": 1, "!=": 2, "<": 3, "<=": 4, ">": 5, ">=": 6}
CASTS: Final = {
    "double": 1, "decimal": 2, "integer": 3, "string": 4, "bool": 5, "date": 6, "span": 7, "offset_date": 8, "day": 9,
    "time_of_day": 10, "weekday": 11, "character": 12,
}  # fmt: skip
MARKS: Final = {"boost": 1, "point": 2, "shape": 3, "field": 4, "options": 5}
SEQUENCES: Final = {
    name: number
    for number, name in enumerate(
        (
            "select", "select_many", "where", "any", "count", "sum", "min", "max", "average", "all", "first", "last",
            "first_or_null", "last_or_null", "order", "order_descending", "group", "position", "fold", "recurse",
        ),
        1,
    )
}  # fmt: skip


# ---------------------------------------------------------------- reading a tree


def children(node: Node) -> Iterator[Node]:
    """The nodes directly below one, in the order in which they are computed."""
    for part in fields(node):
        value = getattr(node, part.name)
        if isinstance(value, NODES):
            yield value
        elif isinstance(value, tuple):
            for item in value:
                child = item[1] if isinstance(item, tuple) else item
                if isinstance(child, NODES):
                    yield child


def walk(node: Node) -> Iterator[Node]:
    """The node and everything below it, parents first; also the body of each routine that is invoked, once."""
    waiting: list[Node] = [node]
    entered: set[Routine] = set()
    while waiting:
        here = waiting.pop()
        yield here
        if isinstance(here, Invoke) and here.routine not in entered:
            entered.add(here.routine)
            waiting.append(here.routine.body)
        waiting.extend(reversed(list(children(here))))


def substitute(node: Expression, name: str, replacement: Expression) -> Expression:
    """The expression with another one in place of a variable that nothing in it binds."""
    return cast("Expression", rewrite(node, lambda each: replacement if each == Variable(name) else each))


def rewrite(node: Node, change: Callable[[Node], Node]) -> Node:
    """The tree with each node changed, children first."""
    changed: dict[str, Any] = {}
    for part in fields(node):
        value = getattr(node, part.name)
        if isinstance(value, NODES):
            changed[part.name] = rewrite(value, change)
        elif part.name == "fields":
            changed[part.name] = tuple((key, rewrite(child, change)) for key, child in value)
        elif part.name in ("items", "arguments"):
            changed[part.name] = tuple(rewrite(child, change) for child in value)
    return change(replace(node, **changed) if changed else node)


NODES: Final = (
    Literal, Variable, Member, Index, Metadata, DocumentId, Not, Negate, And, Or, Conditional, Coalesce, Arithmetic,
    Compare, Cast, Record, Array, Call, Sequence, Load, Mark, Let, Filter, Each, Output,
    Block, Assign, Repeat, Label, Jump, Invoke,
)  # fmt: skip
STAGES: Final = (Let, Filter, Each, Output)
