"""The table of RQL's built-in functions: where each may be called, and which arguments it takes.

The parser uses this table to normalize the spelling of names, calls.py to check the position of each call, and the
planner to learn what an index must hold. Error messages use it to suggest a similar name. To add a function, add a row
here, and implement it in the files that the comment on its `Role` names.

A function that a query declares hides a built-in one with the same spelling.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from typing import Final

import msgspec

from pynori.errors import InvalidQuery
from pynori.letters import to_lower
from pynori.rql.ast import Call
from pynori.vectors.values import EMBEDDINGS


class Role(Enum):
    """A position in which a function may be called. The value completes the error "name() is not ...".

    The comment of each role names the files that implement it.
    """

    CONDITION = "a condition"  # queries/match: matcher.py, fulltext.py, places.py, vectors.py
    FILTER = "a condition of filter"  # rql/lower.py
    FIELD = "a field that can be compared"  # id(), and queries/plan/grouping.py
    VALUE = "a value that a field can be compared with"  # queries/values.py
    PLACE = "a geospatial field"  # queries/plan/requirements.py
    SHAPE = "a shape"  # queries/match/places.py
    VECTORS = "a vector field"  # queries/plan/requirements.py
    QUESTION = "a search value of vector.search()"  # queries/match/vectors.py
    GROUP_KEY = "a key of group by"  # queries/plan/grouping.py
    GROUP_FIELD = "a key, a sum or a count of a group"  # queries/plan/grouping.py
    ORDER = "allowed in order by"  # queries/match/order.py
    SELECT = "allowed in select"  # queries/results/projection.py
    TERMS = "a facet or a suggestion"  # in select; queries/results/by_terms.py
    FACET = "an aggregation of facet()"  # queries/results/facets.py
    INCLUDE = "allowed in include"  # queries/results: includes.py, highlights.py, execution.py; queries/timings.py


class Argument(Enum):
    """The kind of a function's argument. For a field, the kind tells how an automatic index has to index it."""

    VALUE = auto()
    CONDITION = auto()
    EXACT = auto()  # a condition that is case-sensitive
    SOURCE = auto()  # what moreLikeThis() compares with: a condition or a document
    FIELD = auto()
    WORDS = auto()  # a field that is tokenized for full-text search
    WHOLE_OR_WORDS = auto()  # a field that is indexed both whole and tokenized
    HIGHLIGHTED = auto()  # a field of words, with what highlighting needs
    SUGGESTED = auto()  # a field with what suggestions need
    PLACE = auto()  # a geospatial field, or the paths from which one is made
    DISTANT = auto()  # as PLACE, for order by distance; a field without locations leaves the order as it is
    SHAPE = auto()
    VECTORS = auto()  # a field with vectors, or with texts that become vectors
    QUESTION = auto()  # the vectors, texts or documents to compare with
    FACET = auto()  # a field, a range, an aggregation or options
    OTHER = auto()  # interpreted by the function's implementation


class Function(msgspec.Struct, frozen=True):
    """One RQL function. `takes` describes its arguments in words, for error messages.

    optional: how many of the last arguments may be left out. repeats: the last one may come any number of times.
    """

    name: str
    roles: tuple[Role, ...]
    arguments: tuple[Argument, ...] = ()
    takes: str = "no arguments"
    optional: int = 0
    repeats: bool = False

    def accepts(self, count: int) -> bool:
        """Whether it takes so many arguments."""
        return count >= len(self.arguments) - self.optional and (self.repeats or count <= len(self.arguments))

    def argument(self, index: int) -> Argument:
        """What the argument at a position is."""
        return self.arguments[min(index, len(self.arguments) - 1)] if self.arguments else Argument.OTHER


def _condition(name: str, takes: str, *arguments: Argument, optional: int = 0, repeats: bool = False) -> Function:
    return Function(name, (Role.CONDITION,), arguments, takes, optional, repeats)


def _filter(name: str, takes: str, *arguments: Argument) -> Function:
    """A condition that needs no index."""
    return Function(name, (Role.CONDITION, Role.FILTER), arguments, takes)


def _place_condition(name: str) -> Function:
    takes = "a field, a shape, and optionally an error percentage"
    return _condition(name, takes, Argument.PLACE, Argument.SHAPE, Argument.VALUE, optional=1)


def _embedding(name: str) -> Function:
    roles = (Role.VECTORS, Role.QUESTION) if name == "embedding.text" else (Role.VECTORS,)
    return Function(name, roles, (Argument.OTHER,), "one argument, and no ai.task(): a node has one embedding model")


_OF_GROUPS: Final = (Role.FIELD, Role.GROUP_FIELD, Role.ORDER)
_OF_PLACES: Final = (Role.PLACE, Role.SHAPE)

_ROWS: Final = (
    # Conditions
    _filter("exists", "a field", Argument.FIELD),
    _filter("startsWith", "a field and a string", Argument.FIELD, Argument.VALUE),
    _filter("endsWith", "a field and a string", Argument.FIELD, Argument.VALUE),
    _filter("exact", "a condition", Argument.EXACT),
    _condition("verbatim", "a condition", Argument.EXACT),
    _filter("boost", "a condition and a number", Argument.CONDITION, Argument.VALUE),
    _filter("when", "a test of parameters and a condition", Argument.OTHER, Argument.CONDITION),  # rql/optional.py
    _condition("intersect", "conditions", Argument.CONDITION, repeats=True),
    _filter("regex", "a field and a string", Argument.FIELD, Argument.VALUE),
    _condition("search", "a field, a string, and optionally `and` or `or`",
               Argument.WORDS, Argument.VALUE, Argument.OTHER, optional=1),
    _condition("unaccented", "a condition", Argument.CONDITION),
    _condition("lucene", "a field and a query in Lucene's syntax", Argument.WHOLE_OR_WORDS, Argument.VALUE),
    _condition("fuzzy", "a comparison with = and a similarity from 0 to 1", Argument.CONDITION, Argument.VALUE),
    _condition("proximity", "a search() and a maximum distance between words", Argument.CONDITION, Argument.VALUE),
    _condition("moreLikeThis", "a condition or a document, and options", Argument.SOURCE, Argument.VALUE, optional=1),
    _place_condition("spatial.within"),
    _place_condition("spatial.contains"),
    _place_condition("spatial.disjoint"),
    _place_condition("spatial.intersects"),
    _condition("vector.search", "a field, a search value, and optionally a minimum similarity and a candidate count",
               Argument.VECTORS, Argument.QUESTION, Argument.VALUE, Argument.VALUE, optional=2),
    # Vectors
    *map(_embedding, EMBEDDINGS),
    Function("embedding.forDoc", (Role.QUESTION,), (Argument.VALUE,), "the id of a document"),
    Function("embedding.Raw", (Role.QUESTION,), (Argument.VALUE,), "a vector"),
    # Places and shapes
    Function("spatial.point", _OF_PLACES, (Argument.OTHER, Argument.OTHER), "a latitude and a longitude"),
    Function("spatial.wkt", _OF_PLACES, (Argument.OTHER, Argument.OTHER), "a string and optionally units", optional=1),
    Function("spatial.circle", (Role.SHAPE,), (Argument.VALUE, Argument.VALUE, Argument.VALUE, Argument.OTHER),
             "a radius, a latitude, a longitude, and optionally units", optional=1),
    # Values
    Function("now", (Role.VALUE, Role.SELECT), (Argument.VALUE,), "an optional offset like '-7d'", optional=1),
    Function("today", (Role.VALUE, Role.SELECT)),
    Function("cmpxchg", (Role.VALUE, Role.SELECT, Role.INCLUDE), (Argument.VALUE,), "a key"),
    Function("id", (Role.FIELD, Role.ORDER, Role.SELECT), (Argument.OTHER,), "an optional alias", optional=1),
    Function("getMetadata", (Role.SELECT,), (Argument.OTHER,), "the alias of a document"),
    # Groups
    Function("array", (Role.GROUP_KEY,), (Argument.OTHER,), "one field"),
    Function("key", _OF_GROUPS),
    Function("count", _OF_GROUPS, (Argument.OTHER,), "an optional field", optional=1),
    Function("sum", (*_OF_GROUPS, Role.FACET), (Argument.OTHER,), "one field"),
    # Order
    Function("random", (Role.ORDER,), (Argument.VALUE,), "an optional seed", optional=1),
    Function("score", (Role.ORDER, Role.SELECT)),
    Function("hybrid", (Role.ORDER,), (Argument.VALUE,), "an optional weight of vectors from 0 to 1", optional=1),
    Function("custom", (Role.ORDER,), (Argument.FIELD, Argument.VALUE), "a field and the name of a sorter"),
    Function("spatial.distance", (Role.ORDER,), (Argument.DISTANT, Argument.SHAPE, Argument.VALUE),
             "a field, a location, and optionally a rounding step", optional=1),
    # Results made of terms
    Function("facet", (Role.TERMS,), (Argument.FACET,),
             "a field or ranges, aggregations, and options", optional=1, repeats=True),
    Function("min", (Role.FACET,), (Argument.OTHER,), "one field"),
    Function("max", (Role.FACET,), (Argument.OTHER,), "one field"),
    Function("avg", (Role.FACET,), (Argument.OTHER,), "one field"),
    Function("average", (Role.FACET,), (Argument.OTHER,), "one field"),
    Function("suggest", (Role.TERMS,), (Argument.SUGGESTED, Argument.VALUE, Argument.VALUE),
             "a field, a word or an array of words, and options", optional=1),
    # Counters
    Function("counter", (Role.SELECT,), (Argument.OTHER,) * 2, "an optional document and a name", optional=1),
    Function("counterRaw", (Role.SELECT,), (Argument.OTHER,) * 2, "an optional document and a name", optional=1),
    Function("counters", (Role.INCLUDE,), (Argument.OTHER,), "a document and names, if any", optional=1, repeats=True),
    # Includes
    Function("highlight", (Role.INCLUDE,), (Argument.HIGHLIGHTED, Argument.VALUE, Argument.VALUE, Argument.VALUE),
             "a field, the length of fragments, their number, and options", optional=1),
    Function("explanations", (Role.INCLUDE,), (Argument.VALUE,), "an optional object of options", optional=1),
    Function("timeseries", (Role.INCLUDE,), (Argument.OTHER,) * 4,
             "an optional document, a name, and two timestamps, last(count) or last(amount, unit)", optional=3),
    Function("timings", (Role.INCLUDE,)),
    # Revisions
    Function("revisions", (Role.INCLUDE,), (Argument.OTHER,), "a timestamp, or paths of change vectors", repeats=True),
)  # fmt: skip

FUNCTIONS: Final = {each.name: each for each in _ROWS}
SPELLINGS: Final = {to_lower(each.name): each.name for each in _ROWS}

# What only reports can compute (reports.py). An operator is parsed as a call, and has its precedence here. A function
# is in lower case, and has the numbers of arguments that it accepts, and their description.
OPERATORS: Final = {"+": 1, "-": 1, "*": 2, "/": 2}
REPORT_AGGREGATES: Final[dict[str, tuple[tuple[int, ...], str]]] = {
    **dict.fromkeys(("sum", "avg", "average", "min", "max", "countdistinct"), ((1,), "one value")),
    "count": ((0, 1), "an optional field"),
}
REPORT_VALUES: Final[dict[str, tuple[tuple[int, ...], str]]] = {
    **dict.fromkeys(("year", "month", "day", "hour", "minute", "second"), ((1,), "a timestamp")),
    "length": ((1,), "a string or an array"),
    "substring": ((2, 3), "a string, a start, and optionally a length"),
    "floor": ((1,), "a number"),
    "coalesce": ((2,), "a value and its default"),
}


def names_of(role: Role) -> list[str]:
    """The functions that have a role."""
    return [each.name for each in _ROWS if role in each.roles]


def is_a(call: Call, role: Role) -> bool:
    """Whether the function that is called has a role."""
    function = FUNCTIONS.get(call.name)
    return function is not None and role in function.roles


def refused(name: str, role: Role, declared: Iterable[str] = ()) -> InvalidQuery:
    """Return the error for a call in a position where it is not allowed, with a suggestion of a similar name."""
    if role is Role.SELECT and name in names_of(Role.GROUP_FIELD):
        advice = " The number of matches is TotalResults (count() in Python)." if name == "count" else ""
        return InvalidQuery(f"{name}() in select needs a group by clause.{advice}")
    known = {to_lower(each): each for each in (*names_of(role), *declared)}
    import difflib

    near = difflib.get_close_matches(to_lower(name), known, 1)
    return InvalidQuery(f"{name}() is not {role.value}" + (f"; did you mean {known[near[0]]}()?" if near else ""))


def misused(call: Call) -> InvalidQuery:
    """The error for a call with wrong arguments. It says what the function takes."""
    return InvalidQuery(f"{call.name}() takes {FUNCTIONS[call.name].takes}")
