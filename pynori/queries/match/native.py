"""Compiles the condition and the order of a query to a *native plan*, which the engine runs without Python.

A condition becomes nested tuples, in the format of `pynori_core.plans`. Each value is a *slot*: the name of a
parameter, or a literal in a tuple. The plan can thus be reused with other parameters.

A plan supports any tree of `and`, `or`, `not` and `boost` over values, ranges, lists, prefixes, suffixes, ids,
`exists`, `regex`, `search`, `fuzzy`, `proximity`, `lucene` and circles. It also supports one vector search or one
`moreLikeThis` among the matches of such a tree, and `intersect` while it means the same as `and`. Any other query is
declined, and handled by matcher.py and order.py. Both ways must give the same results and scores.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property, partial
from typing import TYPE_CHECKING, Final

from pynori_core.plans import NotNative, Plan

from pynori.errors import PynoriError
from pynori.indexes.entries import BOOST
from pynori.queries.match.digits import written_number
from pynori.queries.match.fulltext import needs_every_word, plain_words
from pynori.queries.match.names import IndexNames
from pynori.queries.match.order import keys_of
from pynori.queries.match.vectors import SEARCH, PlannedSearch, searches_vectors
from pynori.queries.match.written import long_number, written_as
from pynori.queries.plan.grouping import order_of
from pynori.queries.plan.requirements import spatial_name
from pynori.queries.values import Scalar, Values
from pynori.rql.ast import (
    And,
    Between,
    Call,
    Comparison,
    Expression,
    In,
    Literal,
    Not,
    Or,
    Order,
    Parameter,
    Path,
    Query,
    as_path,
    children,
    included,
    is_call,
    is_id,
)

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot
    from pynori_core.plans import Condition, Distance, Point, Slot

    from pynori.queries.match.lucene_plans import TextField
    from pynori.queries.match.view import IndexView
    from pynori.spatial.options import SpatialOptions
    from pynori.text.analyzers import Analyzer


# The exceptions that mean "use the Python form", which then reports any real error. Any other exception is a bug,
# which must fail the query instead of only making it slower.
DECLINED: Final = (NotNative, PynoriError)
# The parameter with the seed for a `random()` that names none. No query can spell this name.
SEED_PARAMETER: Final = "seed of random()"
DOCUMENTS_PARAMETER: Final = "snapshot of the documents"  # likewise, for `moreLikeThis()`
_WORD_CONDITIONS: Final = ("search", "fuzzy", "proximity", "lucene")


def is_intersection(query: Query) -> bool:
    """Whether the condition is `intersect()`, which finds documents, not entries."""
    return query.where is not None and is_call(query.where, "intersect")


def require(condition: object) -> None:
    """Decline the query, by raising NotNative, unless the condition is true."""
    if not condition:
        raise NotNative


def slot_of(value: Expression | None) -> Slot:
    """Return the slot for a value: a parameter's name, a literal in a tuple, or None. Decline anything else."""
    if isinstance(value, Parameter):
        return value.name
    if isinstance(value, Literal) and written_number(value) is None:
        return (value.value,)
    require(value is None)
    return None


class Compiler:
    """Compiles one query for the fields of one index snapshot. All its methods decline by raising one of DECLINED."""

    def __init__(
        self,
        query: Query,
        names: IndexNames,
        view: IndexView,
        vector_defaults: Callable[[], tuple[float, int]] | None = None,
        reads_documents: bool = False,
    ) -> None:
        """Compile the query's condition.

        `vector_defaults` returns the index's current defaults for vector searches. Without it, the view's are always
        used. With `reads_documents`, plans get DOCUMENTS_PARAMETER. Without it, `moreLikeThis` is declined.
        """
        self._reads_documents = reads_documents
        view_defaults = view.vector_defaults
        self._vector_defaults = vector_defaults or (lambda: view_defaults)
        self._is_highlighted = bool(included(query, "highlight"))
        self._names = names
        self.analyzer = view.analyzer
        self._spatial = view.spatial
        self._is_reduced = view.reduced
        self._orders = order_of(query)
        where = query.where
        self._is_intersection = is_intersection(query)
        if where is not None and is_call(where, "intersect"):
            where = And(where.arguments)  # which `plan` takes only while each document has one entry
        where, self._values_first = (None, 0) if where is None else self._in_scoring_order(where)
        self._where = where  # in the order of scores
        self._condition = None if where is None else self._compile_where(where)

    @property
    def names(self) -> IndexNames:
        return self._names

    def plan(self, snapshot: IndexSnapshot) -> Plan:
        """Return the plan for one commit of the index. Its sort keys depend on the kinds of values in each field."""
        require(not self._is_intersection or snapshot.entry_count == snapshot.document_count)
        orders = self._orders
        if not orders or (is_call(orders[0].expression, "score") and not orders[0].descending):
            keys = keys_of(orders[1:], self._names, snapshot)
            require(keys is not None)
            return Plan(self._condition, _written_as, self._values_first, keys, by_score=True)
        if len(orders) == 1 and is_call(call := orders[0].expression, "spatial.distance"):
            return Plan(self._condition, _written_as, self._values_first, distance=self._distance(call, orders[0]))
        if len(orders) == 1 and is_call(call := orders[0].expression, "random"):
            seed = slot_of(call.arguments[0]) if call.arguments else SEED_PARAMETER
            return Plan(self._condition, _written_as, self._values_first, seed=seed)
        keys = keys_of(orders, self._names, snapshot)
        require(keys is not None)
        return Plan(self._condition, _written_as, self._values_first, keys)

    def searched(self, values: Values) -> dict[str, list[str]]:
        """Return the searched words by field, as `FullText.searched` has them, for highlighting."""
        words_by_field: dict[str, list[str]] = {}
        for name, analyzer, text in self._searches:
            words_by_field.setdefault(name, []).extend(plain_words(values.text(text, "a search"), analyzer))
        return words_by_field

    @cached_property
    def _searches(self) -> tuple[tuple[str, Analyzer, Expression], ...]:
        """The field, the analyzer and the text of each search that is not negated."""
        searches = []
        pending = [] if self._where is None else [(self._where, False)]
        while pending:
            node, exact = pending.pop()
            if not is_call(node, "search"):
                inner = () if isinstance(node, Not) else children(node)
                pending += [(child, exact or is_call(node, "exact")) for child in reversed(inner)]
            elif (path := as_path(node.arguments[0])) is not None:
                analyzer = self.analyzer(self._field(path, exact, search=True).name)
                searches.append((path.without(self._names.alias).text, analyzer, node.arguments[1]))
        return tuple(searches)

    @staticmethod
    def is_condition(node: Expression) -> bool:
        """Return whether a node among the arguments of a facet may be one of its ranges."""
        return isinstance(node, Comparison | And | Between)

    def unordered(self, condition: Expression) -> Plan:
        """Return a plan that matches another condition on the same index, in no particular order."""
        return Plan(self._compile(condition, False), _written_as)

    def _compile_where(self, where: Expression) -> Condition:
        """Return the whole condition. A search for what is similar must be the only part of it that is scored."""
        parts = where.operands if isinstance(where, And) else (where,)
        others = tuple(part for part in parts if not _finds_similar(part))
        if len(others) == len(parts):
            return self._compile(where, False)
        require(len(others) == len(parts) - 1 and not self._is_reduced)
        require(not any(self._is_scored(part, False) for part in others))
        search = next(filter(_finds_similar, parts))
        if is_call(search, "moreLikeThis"):
            return "all", (*(self._compile(part, False) for part in others), *self._more_like_this(search))
        if is_call(search, "exact"):
            search = search.arguments[0]
        if not is_call(search, SEARCH):
            raise NotNative
        candidates = self._compile(And(others), False) if others else None
        return "neighbours", candidates, PlannedSearch(search, self._names, self._vector_defaults)

    def _more_like_this(self, call: Call) -> tuple[Condition, ...]:
        """Return the condition for the telling words, and the one that leaves out a source in the index."""
        from pynori.queries.match.like_plans import PlannedLikeness

        if not self._reads_documents or len(call.arguments) not in (1, 2):
            raise NotNative
        source, *options = call.arguments
        require(all(isinstance(option, Literal | Parameter) for option in options))
        words = ("computed", PlannedLikeness(call, self.analyzer, DOCUMENTS_PARAMETER))
        if isinstance(source, Literal | Parameter):
            return (words,)
        require(isinstance(source, Comparison) and source.operator == "=" and is_id(source.left))
        return words, ("not", self._compile(source, False))

    def _compile(self, node: Expression, exact: bool) -> Condition:
        """Translate a condition to the engine's tuples. `exact` says that it is inside `exact()`."""
        if isinstance(node, And | Or):
            return "all" if isinstance(node, And) else "any", tuple(
                self._compile(operand, exact) for operand in node.operands
            )
        if isinstance(node, Not):
            return "not", self._compile(node.operand, exact)
        if isinstance(node, Comparison):
            return self._comparison(node, exact)
        if isinstance(node, Between):
            return "range", self._field(node.value, exact).number, slot_of(node.low), slot_of(node.high), True, True
        if isinstance(node, In) and is_id(node.value):
            return self._id_condition("ids", tuple(map(slot_of, node.options)))
        if isinstance(node, In):
            field = self._plain(self._field(node.value, exact))
            return "all in" if node.every else "in", field, tuple(map(slot_of, node.options))
        if isinstance(node, Call):
            return self._call(node, exact)
        if isinstance(node, Literal) and isinstance(node.value, bool):
            return "all" if node.value else "any", ()
        raise NotNative

    def _comparison(self, node: Comparison, exact: bool) -> Condition:
        value = slot_of(node.right)
        if node.operator in ("=", "!="):
            equal = (
                self._id_condition("ids", (value,))
                if is_id(node.left)
                else self._value_condition("equal", node.left, value, exact)
            )
            return equal if node.operator == "=" else ("not", equal)
        field = self._field(node.left, exact).number
        if node.operator in (">", ">="):
            return "range", field, value, None, node.operator == ">=", True
        return "range", field, None, value, True, node.operator == "<="

    def _call(self, call: Call, exact: bool) -> Condition:
        if call.name == "exact":
            return self._compile(call.arguments[0], True)
        if call.name == "exists":
            return "exists", self._field(call.arguments[0], exact).number
        if call.name == "startsWith" and is_id(call.arguments[0]):
            return self._id_condition("id prefix", slot_of(call.arguments[1]))
        if call.name == "startsWith":
            return self._value_condition("prefix", call.arguments[0], slot_of(call.arguments[1]), exact)
        if call.name == "endsWith":
            return "suffix", self._field(call.arguments[0], exact).number, slot_of(call.arguments[1])
        if call.name == "regex":
            from pynori.queries.match.automata import automaton_of

            field = self._field(call.arguments[0], exact)
            return "pattern", field.number, slot_of(call.arguments[1]), partial(automaton_of, not field.exact)
        if call.name == "search":
            field = self._field(call.arguments[0], exact, search=True)
            return self._word_condition("search", field, slot_of(call.arguments[1]), needs_every_word(call))
        if call.name == "fuzzy":
            return self._fuzzy(call, exact)
        if call.name == "proximity":
            return self._proximity(call, exact)
        if call.name == "lucene":
            from pynori.queries.match.lucene_plans import LuceneTranslator

            translator = LuceneTranslator(call.arguments[0], partial(self._lucene_field, exact=exact))
            return "translated", slot_of(call.arguments[1]), translator
        if call.name == "boost":
            inner, factor = call.arguments
            is_scored = self._is_scored(inner, exact)
            # Otherwise, which parts get a score would depend on the values.
            require(not is_scored or self._is_term(inner, exact))
            return "boost", self._compile(inner, exact), slot_of(factor), not is_scored
        if call.name in ("spatial.within", "spatial.intersects") and is_call(call.arguments[1], "spatial.circle"):
            radius, latitude, longitude, *units = call.arguments[1].arguments
            cells, point, options = self._points(call.arguments[0], latitude, longitude)
            require(all(isinstance(argument, Literal | Parameter) for argument in call.arguments[2:]))
            return "circle", cells, point, slot_of(radius), slot_of(units[0]) if units else (options.units.value,)
        raise NotNative

    def _fuzzy(self, call: Call, exact: bool) -> Condition:
        comparison, similarity = call.arguments
        if not isinstance(comparison, Comparison) or comparison.operator != "=":
            raise NotNative
        word = self._word_condition("equal", self._field(comparison.left, exact), slot_of(comparison.right), False)
        return "fuzzy", word, slot_of(similarity)

    def _proximity(self, call: Call, exact: bool) -> Condition:
        search, slop = call.arguments
        if not is_call(search, "search") or self._is_highlighted:  # `searched` would cut its text into other words
            raise NotNative
        field = self._field(search.arguments[0], exact, search=True)
        phrase = self._word_condition("phrase", field, slot_of(search.arguments[1]), needs_every_word(search))
        return "proximity", phrase, slot_of(slop)

    def _lucene_field(self, path: Expression, exact: bool) -> TextField:
        field = self._field(path, exact)
        require(not self._names.has(f"search({field.name})"))  # Lucene's syntax would look at both fields
        return field.number, self._native_analyzer(field)

    def _id_condition(self, kind: str, slots: Slot | tuple[Slot, ...]) -> Condition:
        require(not self._is_reduced)
        return kind, slots

    def _value_condition(self, kind: str, path: Expression, value: Slot, exact: bool) -> Condition:
        field = self._field(path, exact)
        return self._word_condition(kind, field, value, False) if field.text else (kind, self._plain(field), value)

    def _word_condition(self, kind: str, field: IndexField, value: Slot, every: bool) -> Condition:
        return "search", field.number, self._native_analyzer(field), value, every, kind

    def _native_analyzer(self, field: IndexField) -> int:
        """Return the engine's analyzer of a full-text field that no map boosts."""
        require(field.text and not self._names.has(field.name + BOOST) and not self._is_reduced)
        analyzer = self.analyzer(field.name).native
        if analyzer is None:
            raise NotNative
        return analyzer

    def _field(self, path: Expression, exact: bool, search: bool = False) -> IndexField:
        field = None if is_id(path) else self._names.find_of(path, exact=exact, search=search)
        if field is None:
            raise NotNative
        return field

    def _plain(self, field: IndexField) -> int:
        """Return the number of a field that is neither full-text nor boosted, and decline any other."""
        require(not field.text and not self._names.has(field.name + BOOST))
        return field.number

    def _points(
        self, path: Expression, latitude: Expression, longitude: Expression
    ) -> tuple[int, Point, SpatialOptions]:
        """Describe a geospatial field that holds only points on the globe, and decline any other.

        Return the number of its field of cells, the query's point with the fields of the coordinates, and the options.
        """
        from pynori.spatial import SHAPE, X, Y
        from pynori.spatial.shapes import WORLD

        names = self._names
        field = self._field(Path((spatial_name(path, names.alias),)) if isinstance(path, Call) else path, False)
        options = self._spatial(field.name)
        require(options.geographic and options.bounds == WORLD and not names.has(field.name + SHAPE))
        require(names.has(field.name + X) and names.has(field.name + Y))
        point = names.number(field.name + X), names.number(field.name + Y), slot_of(latitude), slot_of(longitude)
        return field.number, point, options

    def _distance(self, call: Call, order: Order) -> Distance:
        path, origin, *step = call.arguments
        if not is_call(origin, "spatial.point") or order.nulls is not None or self._is_reduced:
            raise NotNative
        _, point, options = self._points(path, *origin.arguments)
        return point, slot_of(step[0] if step else None), options.units.from_km(1.0), order.descending

    # ---- scores

    def _in_scoring_order(self, where: Expression) -> tuple[Expression, int]:
        """Reorder a condition's parts as matcher.py would score them. Also return the `values_first` of a Plan.

        The order affects the scores. matcher.py adds a search's words only when it gets to match it, and scores a
        prefix, or a boosted condition without words, by how many entries the earlier conditions have left.
        """
        parts = where.operands if isinstance(where, And) else (where,)
        scored = [part for part in parts if self._is_scored(part, False)]
        if not scored:
            return where, 0
        are_calls = all(isinstance(part, Call) and self._is_term(part, False) for part in scored)
        require(are_calls or (len(scored) == 1 and self._is_always_reached(*scored)))
        negations = [part for part in parts if isinstance(part, Not)]
        unscored = [part for part in parts if not isinstance(part, Not) and not self._is_scored(part, False)]
        are_values = all(isinstance(part, Comparison) and part.operator == "=" for part in unscored)
        # An equality of words may be the rarest, and then goes first together with what is joined to it by `or`.
        is_last = not unscored or not any(self._is_words(part, False) for part in _alternatives(scored[0], Comparison))
        joined = And((*unscored, *scored, *negations)) if len(parts) > 1 else where
        return joined, len(unscored) if are_values and is_last else -1

    def _is_scored(self, node: Expression, exact: bool) -> bool:
        """Return whether any part of a condition contributes to the score."""
        if isinstance(node, And | Or):
            return any(self._is_scored(operand, exact) for operand in node.operands)
        if is_call(node, "exact"):
            return self._is_scored(node.arguments[0], True)
        return self._is_term(node, exact)

    def _is_words(self, node: Expression, exact: bool) -> bool:
        """Return whether a node is a single condition on the words of a full-text field."""
        if isinstance(node, Comparison) and node.operator == "=":
            return not is_id(node.left) and self._field(node.left, exact).text
        if is_call(node, "startsWith"):
            return not is_id(node.arguments[0]) and self._field(node.arguments[0], exact).text
        return isinstance(node, Call) and node.name in _WORD_CONDITIONS

    def _is_term(self, node: Expression, exact: bool) -> bool:
        """Return whether a node is a single condition that contributes to the score."""
        return is_call(node, "boost") or self._is_words(node, exact)

    def _is_always_reached(self, node: Expression) -> bool:
        """Return whether every scored part is certain to be matched, because no `and` can end early before it."""
        return all(
            self._is_term(alternative, False) or not self._is_scored(alternative, False)
            for alternative in _alternatives(node)
        )


def _finds_similar(node: Expression) -> bool:
    return searches_vectors(node) or is_call(node, "moreLikeThis")


def _alternatives(node: Expression, kind: type = object) -> list[Expression]:
    """Return the operands of nested `or`s, or the node itself, keeping only those of the type `kind`."""
    if isinstance(node, Or):
        return [alternative for operand in node.operands for alternative in _alternatives(operand, kind)]
    return [node] if isinstance(node, kind) else []


def _written_as(value: Scalar) -> list[Scalar]:
    require(long_number(value) is None)  # Only the documents have the exact digits (digits.py).
    return written_as(value)
