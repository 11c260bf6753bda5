"""Maps `group by` and its aggregations to the fields of the automatic index that holds the groups.

The index computes the keys, counts and sums in advance (`indexes/auto.py`). A query may refer to them as `key()`,
`count()`, `sum(x)`, or by an alias from `select`. The functions here translate all of those to the index's field names.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from pynori.errors import InvalidQuery
from pynori.indexes.auto import AutoField, AutoGroup, count_field, sum_field
from pynori.js_syntax.code import Code
from pynori.js_syntax.tokens import NAME, PROPERTY
from pynori.rql.ast import (
    Call,
    Expression,
    Order,
    Path,
    Query,
    as_path,
    declared_functions,
    is_call,
    split_path,
    walk,
    with_children,
)
from pynori.rql.functions import misused

AGGREGATIONS: Final = ("sum", "count")
GROUP_FIELDS: Final = frozenset(("key", *AGGREGATIONS))


def group_key(expression: Path | Call, alias: str | None) -> AutoGroup:
    """The key that a path or `array(path)` of `group by` means. Raises InvalidQuery."""
    if isinstance(expression, Path):
        return AutoGroup(expression.without(alias).text)
    path = as_path(expression.arguments[0]) if len(expression.arguments) == 1 else None
    if path is None:
        raise misused(expression)
    return AutoGroup(path.without(alias).text, as_whole=True)


def with_group_fields(query: Query) -> Query:
    """Rewrite `where`, `order by` and `filter` to use the index's fields instead of the aliases in `select`.

    A query without `group by` is returned unchanged. Raises InvalidQuery.
    """
    if not query.group_by:
        return query
    meanings = _meanings(query)

    def field_of(node: Expression) -> Expression:
        if isinstance(node, Path):
            return meanings.get(node.without(query.source.alias).text, node)
        if isinstance(node, Call) and node.name in GROUP_FIELDS:
            return grouped_path(node, query) or node
        return with_children(node, field_of)

    def by_field(order: Order) -> Order:
        expression = field_of(order.expression)
        assert isinstance(expression, Path | Call)
        return replace(order, expression=expression)

    where, filter = (None if clause is None else field_of(clause) for clause in (query.where, query.filter))
    return replace(query, where=where, filter=filter, order_by=tuple(map(by_field, query.order_by)))


def _meanings(query: Query) -> dict[str, Path]:
    """Map each name that a clause may use to its field.

    A key takes precedence over an alias, and an alias over a summed path.
    """
    meanings = {
        aggregation.path: Path((aggregation.name,)) for aggregation in aggregations_of(query) if aggregation.path
    }
    for selected in query.select.fields if query.select is not None else ():
        if selected.alias is None:
            continue
        if is_whole_key(selected.expression, query):
            meanings.update((f"{selected.alias}.{key}", Path(split_path(key))) for key in key_names(query))
        elif path := grouped_path(selected.expression, query) or as_path(selected.expression):
            meanings[selected.alias] = path
    meanings.update((key.alias, key_path(query, number)) for number, key in enumerate(query.group_by) if key.alias)
    keys = key_names(query)
    return {name: path for name, path in meanings.items() if name not in keys}


def aggregations_of(query: Query) -> list[AutoField]:
    """The fields for the aggregations, wherever the query has them."""
    expressions = [field.expression for field in query.select.fields] if query.select is not None else []
    expressions += [order.expression for order in query.order_by]
    expressions += [node for clause in (query.where, query.filter) if clause is not None for node in walk(clause)]
    fields = [
        aggregation_of(call, query) for call in expressions if isinstance(call, Call) and call.name in AGGREGATIONS
    ]
    return fields + [_sum_of(path, query) for path in script_sums(query)]


def aggregation_of(call: Call, query: Query) -> AutoField:
    """The field in which the index of a grouping keeps an aggregation."""
    if call.name == "count":
        return AutoField(count_field(key_names(query)), aggregation="Count")
    path = as_path(call.arguments[0]) if len(call.arguments) == 1 else None
    if path is None:
        raise misused(call)
    return _sum_of(path.without(query.source.alias).text, query)


def _sum_of(path: str, query: Query) -> AutoField:
    return AutoField(sum_field(path, key_names(query)), aggregation="Sum", path=path)


def script_sums(query: Query) -> list[str]:
    """The paths that the script of `select` sums by `sum(x => x.path)`. Raises InvalidQuery for other sums."""
    if query.select is None or query.select.script is None or "sum" in declared_functions(query):
        return []
    code = Code(query.select.script.text)
    calls = (position for position in code.positions_of(NAME) if code.has(position, "sum", "("))
    return [_summed_path(code, call + 1) for call in calls]


def _summed_path(code: Code, opening: int) -> str:
    """Return the path in the arguments `(x => x.path)` that begin at a position. Raises InvalidQuery for others."""
    position = opening + 1
    while code.has(position, "("):
        position += 1
    parameter = code[position]
    position += 1
    while code.has(position, ")"):
        position += 1
    is_of_parameter = parameter.kind == NAME and code.has(position, "=>", parameter.text)
    position += 2
    names = []
    while code.has(position, ".") and code[position + 1].kind == PROPERTY:
        names.append(code[position + 1].value)
        position += 2
    if not (is_of_parameter and names and code.has(position, ")")):
        raise InvalidQuery("in a script, sum() takes a function that returns one field: sum(x => x.Price)")
    return ".".join(names)


def grouped_path(expression: Expression, query: Query) -> Path | None:
    """The field for `key()`, `count()`, `sum(x)` or the name of a key; None for any other expression."""
    if isinstance(expression, Call):
        if expression.name in AGGREGATIONS:
            return Path((aggregation_of(expression, query).name,))
        if not is_call(expression, "key") or not query.group_by:
            return None
        if is_whole_key(expression, query):
            raise InvalidQuery("key() is ambiguous when there are several keys. Name the key by its path.")
        return key_path(query, 0)
    for number, key in enumerate(query.group_by):
        if isinstance(expression, Path) and expression.text == key.alias:
            return key_path(query, number)
    return None


def is_whole_key(expression: Expression, query: Query) -> bool:
    """Whether this is `key()` in a query that groups by several keys: an object of all of them."""
    return is_call(expression, "key") and len(query.group_by) > 1


def key_names(query: Query) -> list[str]:
    """The fields that hold the keys of `group by`."""
    return [group_key(key.expression, query.source.alias).path for key in query.group_by]


def order_of(query: Query) -> tuple[Order, ...]:
    """The order of a query. Without one, groups come by their keys."""
    return query.order_by or tuple(Order(key_path(query, number)) for number in range(len(query.group_by)))


def key_path(query: Query, number: int) -> Path:
    """The path of one key of `group by`."""
    expression = query.group_by[number].expression
    path = expression if isinstance(expression, Path) else as_path(expression.arguments[0])
    if path is None:
        raise InvalidQuery("group by takes fields and array(field)")
    return path.without(query.source.alias)
