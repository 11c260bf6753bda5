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
        self._query = query
        self._alias = query.source.alias
        self._selected = selected
        self._named = named
        self._aggregates = [node for field in selected for node in walk(field.expression) if is_aggregate(node)]
        self._key_fields = self._fields_in(key.expression for key in query.group_by)
        self._read_fields = self._key_fields | self._fields_in(self._aggregates)
        self._given = self._given_names()
        self._implied = self._implied_names()
        # A condition on a key can test the documents, and then needs the key's tree for a document.
        self.of_keys = {
            name: tree for name in self._given for position, tree in enumerate(keys) if self._is_key(name, position)
        }

    def _given_names(self) -> set[str]:
        """Return the names that mean a key or a result, because the query says so."""
        keys = self._query.group_by
        aliases = {field.alias for field in self._selected} | {key.alias for key in keys}
        names = {alias for alias in aliases if alias and not self._is_own_key(alias)}
        if keys:  # such as `Count`, and the paths into `key() as k`
            names |= self._named.keys() - self._read_fields
        return names

    def _implied_names(self) -> set[str]:
        """Return the names that may stand for a count or a sum without `as`."""
        if not self._query.group_by:
            return {COUNT_FIELD} & self._named.keys()
        sums = [call for call in self._aggregates if is_call(call, "sum")]
        summed = [path for call in sums for path in map(as_path, children(call)) if path is not None]
        return {COUNT_FIELD, "count", *self._fields_in(summed)} - self._key_fields

    def _is_key(self, name: str, position: int) -> bool:
        return self._named.get(name) == ("column", position)

    def _is_own_key(self, name: str) -> bool:
        """Return whether a name is given to the key that is the field of that name: `group by a select key() as a`."""
        return any(
            key.expression.without(self._alias).text == name and self._is_key(name, position)
            for position, key in enumerate(self._query.group_by)
            if isinstance(key.expression, Path)
        )

    def _fields_in(self, nodes: Iterable[Expression]) -> set[str]:
        return {path.without(self._alias).text for node in nodes for path in walk(node) if isinstance(path, Path)}

    def tests_groups(self, condition: Expression) -> bool:
        """Return whether a condition tests the groups, and not the documents. Raises InvalidQuery."""
        paths = list(_bare_paths(condition))
        tested = set(tested_paths(condition))
        for path in paths:
            self._refuse_ambiguous(path, path in tested)
            self._refuse_part_of_result(path)
        uses_result = any(path.text in self._given and path.text not in self.of_keys for path in paths)
        return uses_result or has_aggregate(condition) or any(is_call(node, "key") for node in walk(condition))

    def _refuse_ambiguous(self, path: Path, is_tested: bool) -> None:
        """Raise InvalidQuery if a path has two meanings. `is_tested` says that an index could test it as it stands."""
        name = path.without(self._alias).text
        is_in_index = self._is_in_indexed_groups(name)
        # An index ignores the alias of the collection, so there `o.Freight` means the sum too.
        is_alias_ignored = name != path.text and is_tested and is_in_index
        if is_alias_ignored or self._has_two_meanings(path.text):
            field = f"d.{name} + 0" if is_in_index else f"d.{name}"
            raise InvalidQuery(
                f"in a condition, '{path.text}' may mean the field or its aggregate or key. For groups, write that "
                f"expression or give it another name. For documents, write `from ... as d where {field} ...`."
            )

    def _has_two_meanings(self, name: str) -> bool:
        if name in self._given:
            return name in self._read_fields
        return name in self._implied

    def _is_in_indexed_groups(self, name: str) -> bool:
        """Return whether a grouping with an index would take a name for something else than the field of that name."""
        if not self._query.group_by or name in self._key_fields:
            return False
        names_total = any(field.alias == name and _is_total(field.expression) for field in self._selected)
        return names_total or name in self._implied or name in self.of_keys

    def _refuse_part_of_result(self, path: Path) -> None:
        """Raise InvalidQuery for a path that begins at a given name, but does not lead to one key or result."""
        root = path.parts[0].removesuffix("[]")
        if root not in self._given or path.text in self._named:
            return
        field_roots = {name.split(".")[0].removesuffix("[]") for name in self._read_fields}
        document_aliases = {self._alias, *(load.alias for load in self._query.loads)}
        if root not in field_roots | document_aliases:
            raise InvalidQuery(f"'{path.text}' is not a single key or result, although '{root}' names one")


def is_aggregate(node: Expression) -> bool:
    return isinstance(node, Call) and node.name.lower() in REPORT_AGGREGATES


def _is_total(node: Expression) -> bool:
    return is_call(node, "count") or is_call(node, "sum")


def _bare_paths(node: Expression) -> Iterator[Path]:
    """Yield the paths of an expression that are outside its aggregates."""
    if isinstance(node, Path):
        yield node
    elif not is_aggregate(node):
        for child in children(node):
            yield from _bare_paths(child)
