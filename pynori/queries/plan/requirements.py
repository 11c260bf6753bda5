"""Works out which fields an automatic index must have to run a query on a collection.

Every path that the query compares, orders by or groups by becomes a field. The function around a path says how it must
be indexed: case-sensitively (`exact`), as words (`search`), as a location (`spatial`), or for suggestions.
"""

from __future__ import annotations

from typing import Final

from pynori.errors import InvalidQuery
from pynori.indexes.auto import COUNT_FIELD, AutoField, AutoIndexDefinition
from pynori.queries.plan.grouping import aggregations_of, group_key, with_group_fields
from pynori.rql.ast import (
    And,
    Between,
    Call,
    Comparison,
    Expression,
    In,
    Literal,
    Named,
    Not,
    Or,
    Path,
    Query,
    as_path,
)
from pynori.rql.functions import FUNCTIONS, Argument, Role, is_a

# How many paths each function takes to describe a location.
PLACE_PATHS: Final = {"spatial.point": 2, "spatial.wkt": 1}


def requirements_of(query: Query, collection: str | None) -> AutoIndexDefinition:
    """What the query needs of an index of its collection. Raises InvalidQuery."""
    collector = _Collector(query.source.alias, bool(query.group_by))
    rewritten = with_group_fields(query)
    if rewritten.where is not None:
        collector.condition(rewritten.where, exact=False)
    for order in rewritten.order_by:
        collector.field(order.exact_path or order.expression, exact=order.exact_path is not None)
    declared = {declaration.name for declaration in query.declarations}
    for selected in query.select.fields if query.select is not None else ():
        if isinstance(selected.expression, Call) and selected.expression.name not in declared:
            collector.arguments(selected.expression)
    for include in query.includes:
        if isinstance(include, Call):
            collector.arguments(include)
    if not query.group_by:
        return AutoIndexDefinition.of(collection, collector.fields)
    keys = [group_key(key.expression, query.source.alias) for key in query.group_by]
    aggregations = aggregations_of(query)
    group_fields = {key.path for key in keys} | {key.alias for key in query.group_by if key.alias}
    group_fields |= {COUNT_FIELD, "count"} | {auto_field.name for auto_field in aggregations}
    for auto_field in collector.fields:
        if auto_field.name not in group_fields:
            raise InvalidQuery(f"'{auto_field.name}' is neither a key of the grouping nor an aggregation of it")
    searched_or_exact = [auto_field for auto_field in collector.fields if auto_field.search or auto_field.exact]
    return AutoIndexDefinition.of(collection, [*aggregations, *searched_or_exact], keys)


def reasons_of(definition: AutoIndexDefinition) -> tuple[str, ...]:
    """Why an index is needed, for people."""
    if definition.group_by:
        return ("the groups are stored in an index",)
    reasons = tuple(f"the query uses the field '{name}'" for name in definition.fields)
    return reasons or ("the order needs an index",)


class _Collector:
    """Gathers the fields of one query."""

    def __init__(self, alias: str | None, is_grouped: bool) -> None:
        self.alias = alias
        self.is_grouped = is_grouped
        self.fields: list[AutoField] = []

    def condition(self, node: Expression, *, exact: bool) -> None:
        """Add the fields that a condition compares. `exact` says that it is inside `exact()`."""
        if isinstance(node, And | Or):
            for operand in node.operands:
                self.condition(operand, exact=exact)
        elif isinstance(node, Not):
            self.condition(node.operand, exact=exact)
        elif isinstance(node, Comparison):
            self.field(node.left, exact=exact)
        elif isinstance(node, Between | In):
            self.field(node.value, exact=exact)
        elif isinstance(node, Call):
            self.arguments(node, exact=exact)
        elif not (isinstance(node, Literal) and isinstance(node.value, bool)):
            raise InvalidQuery(f"expected a condition at position {getattr(node, 'position', 0)}")

    def arguments(self, call: Call, *, exact: bool = False) -> None:
        """Add the fields that the arguments of a call name."""
        function = FUNCTIONS[call.name]
        for index, argument in enumerate(call.arguments):
            kind = function.argument(index)
            if kind is Argument.CONDITION:
                self.condition(argument, exact=exact)
            elif kind is Argument.EXACT:
                self.condition(argument, exact=True)
            elif kind is Argument.FIELD:
                self.field(argument, exact=exact)
            elif kind is Argument.WORDS:
                self.field(argument, plain=False, search=True)
            elif kind is Argument.WHOLE_OR_WORDS:
                self.field(argument, exact=exact, search=not exact)
            elif kind is Argument.HIGHLIGHTED:
                self.field(argument, plain=False, search=True, highlighting=True)
            elif kind is Argument.SUGGESTED:
                self.field(argument, suggestions=True)
            elif kind is Argument.PLACE or (kind is Argument.DISTANT and isinstance(argument, Call)):
                self.place(argument)
            elif kind is Argument.VECTORS:
                self.fields.append(AutoField(vector_name(argument, self.alias), plain=False))
            elif kind is Argument.FACET:
                self.facet((as_path(argument) or argument) if index == 0 else argument)
            elif kind is Argument.SOURCE:
                raise InvalidQuery(f"{call.name}() needs a static index. Name one with `from index`.")

    def field(
        self, expression: Expression, *, plain: bool = True, exact: bool = False, search: bool = False,
        suggestions: bool = False, highlighting: bool = False,
    ) -> None:  # fmt: skip
        """Add the field that a path names; of a call, the fields of its arguments."""
        if isinstance(expression, Call):
            self.arguments(expression)
            return
        path = as_path(expression)
        if path is None:
            raise InvalidQuery(f"expected a field at position {getattr(expression, 'position', 0)}")
        path = path.without(self.alias)
        name = path.text if self.is_grouped else path.auto_name
        self.fields.append(AutoField(name, plain and not exact, search, exact, highlighting, suggestions))

    def place(self, expression: Expression) -> None:
        """Add the geospatial field that a call such as `spatial.point(lat, lng)` describes."""
        if not isinstance(expression, Call):
            raise InvalidQuery(
                f"in a query of a collection, a location must be given by {'() or '.join(PLACE_PATHS)}()"
            )
        paths = spatial_paths(expression, self.alias)
        self.fields.append(AutoField(spatial_name(expression, self.alias), plain=False, spatial=paths))

    def facet(self, argument: Expression) -> None:
        """Add the fields of one argument of facet(): a field, a range or an aggregation."""
        if isinstance(argument, Named):
            self.facet(argument.expression)
        elif isinstance(argument, Path):
            self.field(argument)
        elif isinstance(argument, Comparison | Between | And | Or):
            self.condition(argument, exact=False)
        elif isinstance(argument, Call) and is_a(argument, Role.FACET):
            for inner in argument.arguments:
                self.field(inner)


def spatial_paths(call: Call, alias: str | None) -> tuple[str, ...]:
    """The paths within spatial.point(latitude, longitude) or spatial.wkt(field)."""
    paths = [as_path(argument) for argument in call.arguments]
    expected = PLACE_PATHS[call.name]
    if len(paths) != expected or None in paths:
        raise InvalidQuery(f"{call.name}() takes {expected} field{'s' if expected > 1 else ''}")
    return tuple(path.without(alias).text for path in paths if path is not None)


def spatial_name(call: Call, alias: str | None) -> str:
    """The name of the index field for a spatial call."""
    return f"{call.name}({'|'.join(spatial_paths(call, alias))})"


def vector_path(expression: Expression) -> Path:
    """The path in the first argument of vector.search()."""
    path = as_path(expression.arguments[0] if isinstance(expression, Call) else expression)
    if path is None:
        raise InvalidQuery("the first argument of vector.search() must be a field")
    return path


def vector_name(expression: Expression, alias: str | None) -> str:
    """The name of the index field for that argument."""
    path = vector_path(expression).without(alias).text
    if isinstance(expression, Call) and expression.name != "embedding.f32":
        path = f"{expression.name}({path})"
    return f"vector.search({path})"
