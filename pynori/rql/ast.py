"""The syntax tree of RQL: one immutable class for each kind of clause and expression.

The parser builds these nodes, and planning, execution and formatting read them. A node's `position` is the index in the
query's text at which it was found. It is ignored when nodes are compared, so equal expressions are equal wherever they
occur. The names of built-in functions are normalized to their spelling in functions.py, so `call.name` can be compared
directly. Names that a query declares keep their spelling.

Invariants: And and Or have at least two operands. A Path has at least one part. Only a Literal, a Parameter or a Call
without operands is a value.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Final, TypeAlias, TypeGuard

# ---------------------------------------------------------------- expressions


@dataclass(frozen=True, slots=True)
class Path:
    """A field: `name`, `address.city`, `lines[].product`, `Values[0]`, `'quoted name'`.

    parts: the names between the dots. A part that ends in `[]` or `[n]` enters an array.
    quoted: the whole path was a single quoted string. Where a value is allowed too, as in `select` and in arguments, a
    quoted string is parsed as a Literal, and `as_path` converts it to a Path.
    written: the names as the query wrote them, where a quoted name may contain dots. It is empty if equal to `parts`.
    """

    parts: tuple[str, ...]
    quoted: bool = False
    position: int = field(default=0, compare=False)
    written: tuple[str, ...] = field(default=(), compare=False)

    @property
    def text(self) -> str:
        """The parts with dots between them: the name of an index's field."""
        return ".".join(self.parts)

    @property
    def names(self) -> tuple[str, ...]:
        """The property names to try first in a document. A name in quotes keeps its dots."""
        return (self.text,) if self.quoted else self.written or self.parts

    @property
    def auto_name(self) -> str:
        """The name of this path's field in an automatic index.

        It is put in quotes if the query quoted a name with a dot. The index then prefers a property whose name has that
        dot to a nested one.
        """
        return self.text if self.names == self.parts or self.parts[0] == "@metadata" else f"'{self.text}'"

    def without(self, alias: str | None) -> Path:
        """This path without the alias of its source: `o.city` is `city` when `o` is the alias."""
        if alias is None or len(self.parts) < 2 or self.parts[0] != alias:
            return self
        return Path(self.parts[1:], self.quoted, self.position, self.written[1:] if alias in self.written[:1] else ())


@dataclass(frozen=True, slots=True)
class Literal:
    """A value written in the text: null, true, false, a number or a string (escapes resolved)."""

    value: bool | int | float | str | None
    position: int = field(default=0, compare=False)
    digits: str = field(default="", compare=False)  # of a number that is read as a float, as they were written

    def __eq__(self, other: object) -> bool:
        # 1, 1.0 and true are three different literals.
        return isinstance(other, Literal) and type(self.value) is type(other.value) and self.value == other.value

    def __hash__(self) -> int:
        return hash((type(self.value), self.value))


@dataclass(frozen=True, slots=True)
class Parameter:
    """`$name`: a value that comes with the query. The name is without the dollar sign."""

    name: str
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Call:
    """`name(arguments)`. Names with dots (`spatial.within`) are one name. Arguments may be conditions."""

    name: str
    arguments: tuple[Expression, ...] = ()
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Comparison:
    """`left operator right`; operator is one of `= != < <= > >=` (`==` and `<>` are read as `=` and `!=`)."""

    operator: str
    left: Expression
    right: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Between:
    """`value between low and high`, both ends included."""

    value: Expression
    low: Expression
    high: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class In:
    """`value in (a, b, $list)`: the field equals one of the options. With `every` (`all in`), it has all of them.

    A parameter that is an array stands for its elements.
    """

    value: Expression
    options: tuple[Expression, ...]
    every: bool = False
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class And:
    """All operands hold. Operands of parentheses stay a tree of their own."""

    operands: tuple[Expression, ...]
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Or:
    """At least one operand holds."""

    operands: tuple[Expression, ...]
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Not:
    """The operand does not hold."""

    operand: Expression
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Named:
    """An argument that carries a name: `facet(product, sum(total) as turnover)`."""

    expression: Expression
    name: str
    position: int = field(default=0, compare=False)


# ---------------------------------------------------------------- time series


@dataclass(frozen=True, slots=True)
class Duration:
    """`1h`, `7 days`, `'1 month'`. Unit is one of DURATION_UNITS."""

    count: int
    unit: str
    position: int = field(default=0, compare=False)


DURATION_UNITS: Final = ("millisecond", "second", "minute", "hour", "day", "week", "month", "quarter", "year")


@dataclass(frozen=True, slots=True)
class TimeSeriesQuery:
    """What stands inside `timeseries( )` and in the body of `declare timeseries`.

    source: the series, as a path whose first part may be an alias or a parameter of the declaration, or a parameter.
    low, high: bounds of `between`, both or neither. edge: `first` or `last` with `span`, or neither.
    group_by: a Duration, a path (`tag`) or a parameter, at most one Duration first. interpolation: `linear`, `nearest`.
    """

    source: Path | Parameter
    alias: str | None = None
    low: Expression | None = None
    high: Expression | None = None
    edge: str | None = None
    span: Duration | None = None
    load: Load | None = None
    where: Expression | None = None
    group_by: tuple[Expression, ...] = ()
    interpolation: str | None = None
    select: tuple[SelectField, ...] = ()
    scale: Expression | None = None
    offset: Expression | None = None
    position: int = field(default=0, compare=False)


Value: TypeAlias = Literal | Parameter
Expression: TypeAlias = (
    Path | Literal | Parameter | Call | Comparison | Between | In | And | Or | Not | Named | Duration | TimeSeriesQuery
)


# ---------------------------------------------------------------- clauses


@dataclass(frozen=True, slots=True)
class Script:
    """A block of JavaScript, kept as text with its braces. The parser has only determined where it ends."""

    text: str
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class FunctionDeclaration:
    """`declare function name(parameters) { body }`; body is the text with its braces."""

    name: str
    parameters: tuple[str, ...]
    body: str
    position: int = field(default=0, compare=False)

    @property
    def script(self) -> str:
        """The function as JavaScript."""
        return f"function {self.name}({', '.join(self.parameters)}) {self.body}"


@dataclass(frozen=True, slots=True)
class TimeSeriesDeclaration:
    """`declare timeseries name(parameters) { from ... }`."""

    name: str
    parameters: tuple[str, ...]
    query: TimeSeriesQuery
    position: int = field(default=0, compare=False)

    @property
    def script(self) -> str:
        """The function by which JavaScript calls it."""
        return f"function {self.name}(...values) {{ return timeseries.declared('{self.name}', values); }}"


class SourceKind(Enum):
    COLLECTION = "collection"
    INDEX = "index"
    ALL_DOCUMENTS = "all_docs"


@dataclass(frozen=True, slots=True)
class Source:
    """`from`: a collection, an index, or everything. revisions: `(Revisions = true)` of subscriptions."""

    kind: SourceKind
    name: str
    alias: str | None = None
    revisions: bool = False
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class GroupKey:
    """One key of `group by`: a path, or a call of `array` with a path (the whole array is the key)."""

    expression: Path | Call
    alias: str | None = None
    position: int = field(default=0, compare=False)


class OrderKind(Enum):
    """How the values of `order by` are compared; IMPLICIT lets the field's own order decide."""

    IMPLICIT = "implicit"
    STRING = "string"
    LONG = "long"
    DOUBLE = "double"
    ALPHANUMERIC = "alphaNumeric"
    UNACCENTED = "unaccented"


@dataclass(frozen=True, slots=True)
class Order:
    """One key of `order by`: a path, or exact, random, score, spatial.distance, custom, count, sum, key or id.

    nulls: `first`, `last`, or None where nothing was said.
    """

    expression: Path | Call
    descending: bool = False
    kind: OrderKind = OrderKind.IMPLICIT
    nulls: str | None = None
    position: int = field(default=0, compare=False)

    @property
    def exact_path(self) -> Path | None:
        """The field of `exact(field)`, whose strings are sorted case-sensitively."""
        call = self.expression
        return as_path(call.arguments[0]) if is_call(call, "exact") and len(call.arguments) == 1 else None


@dataclass(frozen=True, slots=True)
class Load:
    """`load o.customer as c`; array: `as c[]`, an array of documents. A parameter holds the ids itself."""

    path: Path | Parameter
    alias: str
    array: bool = False
    position: int = field(default=0, compare=False)

    @property
    def written_id(self) -> str | None:
        """The literal id in `load 'users/1' as u`, or None. It is used if the document has no field of that name."""
        path = self.path
        return path.text if isinstance(path, Path) and path.quoted and "/" in path.text else None


@dataclass(frozen=True, slots=True)
class SelectField:
    """One expression of `select` with the name that it has in the result, if one was given."""

    expression: Expression
    alias: str | None = None
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Select:
    """`select`: either fields, or a script (an object literal in JavaScript), never both."""

    fields: tuple[SelectField, ...] = ()
    script: Script | None = None
    distinct: bool = False
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Query:
    """One whole query. Clauses that were not written are None or empty.

    includes: paths, and calls of counters, timeseries, cmpxchg, revisions, highlight, explanations, timings.
    skip, take: of `limit skip, take`, `limit take`, `limit take offset skip`.
    text: as it was parsed. when_tests: the first argument of each `when()`; see optional.py.
    called_names: of the functions that the text calls outside its scripts.
    """

    source: Source
    declarations: tuple[FunctionDeclaration | TimeSeriesDeclaration, ...] = ()
    group_by: tuple[GroupKey, ...] = ()
    where: Expression | None = None
    order_by: tuple[Order, ...] = ()
    loads: tuple[Load, ...] = ()
    filter: Expression | None = None
    select: Select | None = None
    update: Script | None = None
    includes: tuple[Path | Call, ...] = ()
    skip: Value | None = None
    take: Value | None = None
    filter_limit: Value | None = None
    text: str = field(default="", compare=False, repr=False)
    when_tests: tuple[Expression, ...] = field(default=(), compare=False, repr=False)
    called_names: frozenset[str] = field(default=frozenset(), compare=False, repr=False)


# ---------------------------------------------------------------- reading a tree


def as_path(expression: Expression) -> Path | None:
    """The field that an argument names: a path, or a string that the text put in quotes; None for anything else."""
    if isinstance(expression, Path):
        return expression
    if isinstance(expression, Literal) and isinstance(expression.value, str) and expression.value:
        return Path(split_path(expression.value), True, expression.position)
    return None


def split_path(text: str) -> tuple[str, ...]:
    """The parts of a dotted name."""
    return tuple(text.split("."))


def children(expression: Expression) -> tuple[Expression, ...]:
    """The expressions directly below one."""
    if isinstance(expression, Call):
        return expression.arguments
    if isinstance(expression, Comparison):
        return (expression.left, expression.right)
    if isinstance(expression, And | Or):
        return expression.operands
    if isinstance(expression, Not):
        return (expression.operand,)
    if isinstance(expression, Named):
        return (expression.expression,)
    if isinstance(expression, Between):
        return (expression.value, expression.low, expression.high)
    if isinstance(expression, In):
        return (expression.value, *expression.options)
    return ()


def with_children(expression: Expression, change: Callable[[Expression], Expression]) -> Expression:
    """Return a copy of an expression with `change` applied to each of its direct children."""
    new_children = tuple(map(change, children(expression)))
    match expression:
        case Call():
            return replace(expression, arguments=new_children)
        case Comparison():
            return replace(expression, left=new_children[0], right=new_children[1])
        case And() | Or():
            return replace(expression, operands=new_children)
        case Not():
            return replace(expression, operand=new_children[0])
        case Named():
            return replace(expression, expression=new_children[0])
        case Between():
            return replace(expression, value=new_children[0], low=new_children[1], high=new_children[2])
        case In():
            return replace(expression, value=new_children[0], options=new_children[1:])
    return expression


def walk(expression: Expression) -> Iterator[Expression]:
    """The expression and everything below it, parents first, in the order of the text."""
    waiting = [expression]
    while waiting:
        node = waiting.pop()
        yield node
        waiting.extend(reversed(children(node)))


def is_call(expression: Expression, name: str) -> TypeGuard[Call]:
    """Whether an expression calls the function of this name."""
    return isinstance(expression, Call) and expression.name == name


def field_filter_of(query: Query) -> Expression | None:
    """Return the argument of `filter pynori.holds(plan)`, by which the Python API tests a field expression."""
    if query.filter is not None and is_call(query.filter, "pynori.holds") and len(query.filter.arguments) == 1:
        return query.filter.arguments[0]
    return None


def find_of(query: Query) -> Expression | None:
    """Return the argument of `where pynori.find(plan)`, by which the Python API finds and sorts documents."""
    if query.where is not None and is_call(query.where, "pynori.find") and len(query.where.arguments) == 1:
        return query.where.arguments[0]
    return None


def is_id(expression: Expression) -> TypeGuard[Call]:
    """`id()`, or `id(alias)`."""
    return is_call(expression, "id")


def included(query: Query, name: str) -> list[Call]:
    """The calls of a function among the query's includes."""
    return [each for each in query.includes if is_call(each, name)]


def has_series_queries(query: Query) -> bool:
    """Return whether a query declares a time-series query, or has one among its selected fields."""
    fields = () if query.select is None else query.select.fields
    if any(isinstance(selected.expression, TimeSeriesQuery) for selected in fields):
        return True
    return any(isinstance(declaration, TimeSeriesDeclaration) for declaration in query.declarations)


def declared_functions(query: Query) -> frozenset[str]:
    """The names of the functions in JavaScript that a query declares."""
    return frozenset(each.name for each in query.declarations if isinstance(each, FunctionDeclaration))
