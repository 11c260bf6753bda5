"""Decides what a name means in a condition of a report: a field of the documents, a key, or a result of the groups.

A name that the query gives with `as` means what it names, and any other means a field. One that could mean both is
refused. That includes the names that a grouping with an index reads from its groups, so that a condition cannot change
its meaning when another clause makes the query a report.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from pynori.documents.scan_plans import Tree
from pynori.errors import InvalidQuery
from pynori.indexes.auto import COUNT_FIELD
from pynori.rql.ast import Call, Expression, Path, Query, SelectField, as_path, children, is_call, walk
from pynori.rql.functions import REPORT_AGGREGATES
from pynori.rql.reports import has_aggregate, tested_paths


class Names:
    """`named` has the trees of a group's keys and results by their names. `keys` are the trees of the plan's keys."""

    def __init__(
        self, query: Query, selected: Sequence[SelectField], named: Mapping[str, Tree], keys: Sequence[Tree]
    ) -> None:
        self._alias = query.source.alias
        self._named = named
        key_nodes = [key.expression for key in query.group_by]
        calls = [node for field in selected for node in walk(field.expression) if is_aggregate(node)]
        key_fields = self._fields_in(key_nodes)
        read_fields = key_fields | self._fields_in(calls)
        given = {field.alias for field in selected if field.alias} | {key.alias for key in query.group_by if key.alias}
        given -= {name for name in given if _is_own_key(name, named, key_nodes, self._alias)}
        if keys:
            given |= named.keys() - read_fields
        row_trees = {("column", position): tree for position, tree in enumerate(keys)}
        self.of_keys = {name: row_trees[named[name]] for name in given if named.get(name) in row_trees}
        self._of_results = given - self.of_keys.keys()
        document_roots = {name.split(".")[0].removesuffix("[]") for name in read_fields}
        self._given_roots = given - document_roots - {self._alias, *(load.alias for load in query.loads)}
        implied = {COUNT_FIELD} & named.keys()
        self._of_index: set[str] = set()
        if keys:
            summed = [as_path(argument) for call in calls if is_call(call, "sum") for argument in children(call)]
            implied = {COUNT_FIELD, "count", *self._fields_in(filter(None, summed))} - key_fields
            totals = {field.alias for field in selected if field.alias and _is_total(field.expression)}
            self._of_index = (implied | totals | self.of_keys.keys()) - key_fields
        self._ambiguous = (given & read_fields) | (implied - given)

    def _fields_in(self, nodes: Iterable[Expression]) -> set[str]:
        return {path.without(self._alias).text for node in nodes for path in walk(node) if isinstance(path, Path)}

    def tests_groups(self, condition: Expression) -> bool:
        """Return whether a condition tests the groups, and not the documents. Raises InvalidQuery."""
        paths = list(_bare_paths(condition))
        tested = set(tested_paths(condition))
        for path in paths:
            self._check(path, path in tested)
        uses_result = any(path.text in self._of_results for path in paths)
        return uses_result or has_aggregate(condition) or any(is_call(node, "key") for node in walk(condition))

    def _check(self, path: Path, is_tested: bool) -> None:
        name = path.without(self._alias).text
        if path.text in self._ambiguous or (name != path.text and is_tested and name in self._of_index):
            field = f"d.{name} + 0" if name in self._of_index else f"d.{name}"
            raise InvalidQuery(
                f"in a condition, '{path.text}' may mean the field or its aggregate or key. For groups, write that "
                f"expression or give it another name. For documents, write `from ... as d where {field} ...`."
            )
        root = path.parts[0].removesuffix("[]")
        if root in self._given_roots and path.text not in self._named:
            raise InvalidQuery(f"'{path.text}' is not a single key or result, although '{root}' names one")


def is_aggregate(node: Expression) -> bool:
    return isinstance(node, Call) and node.name.lower() in REPORT_AGGREGATES


def _is_total(node: Expression) -> bool:
    return is_call(node, "count") or is_call(node, "sum")


def _is_own_key(name: str, named: Mapping[str, Tree], keys: Sequence[Expression], alias: str | None) -> bool:
    """Return whether a name stands for a key that is the field of that name, as in `group by a select key() as a`."""
    return any(
        isinstance(key, Path) and key.without(alias).text == name and named.get(name) == ("column", position)
        for position, key in enumerate(keys)
    )


def _bare_paths(node: Expression) -> Iterator[Path]:
    """Yield the paths of an expression that are outside its aggregates."""
    if isinstance(node, Path):
        yield node
    elif not is_aggregate(node):
        for child in children(node):
            yield from _bare_paths(child)
