"""Compiles a report, with the values of one request, into a plan for the scan and the trees that finish its groups."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

import msgspec

from pynori.documents.edits import PLAN_SIZE_BYTES_MAX
from pynori.documents.scan_plans import ONE, REPORT_FUNCTION, ScanPlan, Tree
from pynori.errors import InvalidQuery
from pynori.indexes.auto import COUNT_FIELD
from pynori.letters import to_lower
from pynori.queries.reports.expressions import RowScope, Scope, check_argument_count
from pynori.queries.reports.names import Names, is_aggregate
from pynori.queries.reports.where import WhereScope
from pynori.queries.values import Values
from pynori.rql.ast import (
    And,
    Call,
    Expression,
    Order,
    OrderKind,
    Path,
    Query,
    SelectField,
    SourceKind,
    as_path,
    is_call,
    walk,
    with_children,
)
from pynori.rql.format import format_expression
from pynori.rql.functions import REPORT_AGGREGATES
from pynori.rql.reports import has_aggregate, plan_argument

LOADS_MAX: Final = 4  # Each may begin at the one before it, which makes the trees deeper.
_COUNT: Final = Call("count")


class Report(msgspec.Struct):
    """The trees beside the plan are evaluated for each group."""

    plan: ScanPlan
    having: list[Tree] = []
    order: list[tuple[Tree, Order]] = []
    columns: dict[str, Tree] = {}  # `key()` of several keys is a dict of trees


def compile_report(query: Query, values: Values) -> Report:
    """Raises InvalidQuery."""
    _refuse_clauses(query)
    if (argument := plan_argument(query)) is not None:
        return Report(_sent_plan(query, values.text(argument, "the plan of a report")))
    try:
        return _Compiler(query, values).report()
    except RecursionError:
        raise InvalidQuery("an expression or a parameter of the report is nested too deeply") from None


def _refuse_clauses(query: Query) -> None:
    select = query.select
    refused = {
        "@all_docs": query.source.kind is not SourceKind.COLLECTION,
        "JavaScript": select is not None and select.script is not None,
        "select distinct": select is not None and select.distinct,
        "filter_limit": query.filter_limit is not None,
        "include": not all(is_call(include, "timings") for include in query.includes),
        "an order as string or as alphaNumeric": any(
            order.kind in (OrderKind.STRING, OrderKind.ALPHANUMERIC) for order in query.order_by
        ),
        "an order as unaccented": any(order.kind is OrderKind.UNACCENTED for order in query.order_by),
        f"more than {LOADS_MAX} loads": len(query.loads) > LOADS_MAX,
    }
    for clause, is_used in refused.items():
        if is_used:
            raise InvalidQuery(f"this query is a report, which scans one collection and cannot use {clause}")


def _sent_plan(query: Query, text: str) -> ScanPlan:
    if query.where or query.filter or query.order_by or query.loads or len(text) > PLAN_SIZE_BYTES_MAX:
        raise InvalidQuery(f"{REPORT_FUNCTION}() takes at most {PLAN_SIZE_BYTES_MAX} characters, and no other clause")
    try:
        plan = msgspec.json.decode(text, type=ScanPlan)
    except (msgspec.DecodeError, RecursionError, UnicodeError) as error:
        raise InvalidQuery(f"the plan of a report is malformed: {error}") from None
    if plan.objects is None:
        raise InvalidQuery("the plan of a report must have the member 'objects'")
    return plan


class _Compiler(Scope):
    """The scope of groups, whose fields are keys and aggregates."""

    def __init__(self, query: Query, values: Values) -> None:
        super().__init__(values)
        self._query = query
        self._keys = [SelectField(key.expression, key.alias) for key in query.group_by]
        self._selected = query.select.fields if query.select is not None else (*self._keys, SelectField(_COUNT))
        self._rows = RowScope(query, values, (), {})
        self._plan = ScanPlan(self._rows.loops, keys=[self._key_tree(key.expression) for key in self._keys])
        self._named: dict[str, Tree] = {}  # the aliases that are known so far
        for slot, loop in enumerate(self._plan.loops):
            if _slot_read_by(loop) != slot:
                raise InvalidQuery("the keys of a report can take the items of only one array, and of arrays within it")

    def _key_tree(self, node: Expression) -> Tree:
        if isinstance(node, Path) and node.text.isdecimal():
            raise InvalidQuery("a report cannot group by a constant or a position. Write the key, or omit `group by`.")
        if not is_call(node, "array"):
            return self._rows.value(node)
        if len(node.arguments) != 1 or (path := as_path(node.arguments[0])) is None:
            raise InvalidQuery("array() takes one field")
        return self._rows.value(Path(tuple(part.replace("[]", "") for part in path.parts)))

    def report(self) -> Report:
        query = self._query
        report = Report(self._plan)
        self._named = {key.alias: ("column", position) for position, key in enumerate(self._keys) if key.alias}
        for field in self._selected:
            if (name := self._name_of(field)) in report.columns:
                raise InvalidQuery(f"two expressions of select have the name '{name}'. Rename one of them with `as`.")
            report.columns[name] = self._column(field.expression)
        for name, tree in report.columns.items():
            self._named |= self._members_of_key(name) if isinstance(tree, dict) else {name: tree}
        self._add_conditions(report)
        report.order = [(self.value(order.exact_path or order.expression), order) for order in query.order_by]
        return report

    def _members_of_key(self, name: str) -> dict[str, Tree]:
        """Return the paths into `key() as name`. A key has its own name there, and its alias."""
        return {
            f"{name}.{self._name_of(field)}": ("column", position)
            for position, key in enumerate(self._keys)
            for field in (key, SelectField(key.expression))
        }

    def _column(self, node: Expression) -> Tree:
        if is_call(node, "key") and len(self._keys) > 1:
            return {self._name_of(key): ("column", position) for position, key in enumerate(self._keys)}
        return self.value(node)

    def _name_of(self, field: SelectField) -> str:
        """Name a result as other groupings do, or else by its expression."""
        node = field.expression
        if field.alias is not None:
            return field.alias
        if is_call(node, "count"):
            return COUNT_FIELD
        if is_call(node, "key"):
            return self._name_of(self._keys[0]) if len(self._keys) == 1 else "Key"
        if isinstance(node, Call) and node.name in ("sum", "array") and node.arguments:
            node = as_path(node.arguments[0]) or node
        node = self._without_alias(node)
        return node.text if isinstance(node, Path) else format_expression(node)

    def _without_alias(self, node: Expression) -> Expression:
        if isinstance(node, Path):
            return node.without(self._query.source.alias)
        return with_children(node, self._without_alias)

    # ---- conditions

    def _add_conditions(self, report: Report) -> None:
        """Give each part of `where` to the groups if it uses an aggregate, and otherwise to the rows."""
        query = self._query
        names = Names(query, self._selected, self._named, self._plan.keys)
        rows = WhereScope(query, self.values, self._plan.loops, names.of_keys)
        of_rows = []
        for part in _parts_of(query.where):
            if names.tests_groups(part):
                report.having.append(self.condition(part))
            else:
                of_rows.append(rows.condition(part))
        for part in _parts_of(query.filter):
            if not names.tests_groups(part):  # Other queries have rules of their own for such a condition.
                raise InvalidQuery("the `filter` of a report must test aggregates. Use `where` for fields and keys.")
            report.having.append(self.condition(part, is_exact=True))
        self._plan.where = "and", *of_rows

    def _for_any(self, operands: Sequence[Expression], test: Callable[..., Tree]) -> Tree:
        return test(*map(self.value, operands))

    # ---- the fields of a group

    def _field(self, node: Expression) -> Tree | None:
        if isinstance(node, Path) and node.text in self._named:
            return self._named[node.text]
        if isinstance(node, Call) and is_aggregate(node):
            return self._aggregate(node)
        if is_call(node, "key"):
            if len(self._keys) != 1:
                raise InvalidQuery("key() needs exactly one key here. Name the key by its path or its alias.")
            return "column", 0
        if (position := self._key_position(node)) is not None:
            return "column", position
        if not isinstance(node, Path):
            return None
        if node.text in (COUNT_FIELD, "count"):
            return self._aggregate(_COUNT)
        raise InvalidQuery(f"'{node.text}' is neither a key of the grouping nor an aggregation of it")

    def _key_position(self, node: Expression) -> int | None:
        for position, key in enumerate(self._keys):
            if node == key.expression or (is_call(key.expression, "array") and (node,) == key.expression.arguments):
                return position
        if has_aggregate(node) or any(is_call(part, "key") for part in walk(node)):
            return None
        tree = RowScope(self._query, self.values, self._plan.loops, {}).value(node)
        return self._plan.keys.index(tree) if tree in self._plan.keys else None

    def _aggregate(self, call: Call) -> Tree:
        name = to_lower(call.name)
        column_for = self._plan.column_for
        check_argument_count(call, *REPORT_AGGREGATES[name])
        if name == "count":
            return "column", column_for("numbers", ONE)
        tree = self._rows.input(as_path(call.arguments[0]) or call.arguments[0])
        if name in ("avg", "average"):
            return "mean", ("column", column_for("sum", tree)), ("column", column_for("numbers", tree))
        if name in ("min", "max"):
            return "column", column_for("min" if name == "min" else "max", tree, reads_times=True)
        return "column", column_for("sum" if name == "sum" else "distinct", tree)


def _slot_read_by(stored: Tree) -> int:
    while stored[0] not in ("slot", "constant"):
        stored = stored[1]
    return stored[1] if stored[0] == "slot" else 0


def _parts_of(condition: Expression | None) -> Iterator[Expression]:
    """Yield the conditions that must all hold."""
    if isinstance(condition, And):
        for operand in condition.operands:
            yield from _parts_of(operand)
    elif condition is not None and is_call(condition, "exact") and len(condition.arguments) == 1:
        yield from (replace(condition, arguments=(part,)) for part in _parts_of(condition.arguments[0]))
    elif condition is not None:
        yield condition
