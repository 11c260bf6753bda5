"""Resolves a path in a query to a field of the index.

An automatic index names its fields by their paths, wrapped in the way their strings are indexed: `Name`, `exact(Name)`,
`search(Name)`. A static index uses the names that its maps give. There, the path `a.b` finds the field `a.b` or `a_b`,
which is how the clients' index builders name it. A field that no entry has resolves to None, and matches nothing.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from pynori.errors import FieldNotIndexed, InvalidQuery
from pynori.indexes.entries import BOOST
from pynori.letters import to_lower
from pynori.queries.plan.grouping import grouped_path
from pynori.queries.plan.requirements import vector_name, vector_path
from pynori.rql.ast import Expression, Path, Query, as_path

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot


class IndexNames:
    """The fields of one snapshot of an index. Names are case-insensitive.

    `declared` has the fields that the definition names, or is None if the index can have any field.
    """

    def __init__(
        self, snapshot: IndexSnapshot, query: Query, *, auto: bool, declared: Collection[str] | None = None
    ) -> None:
        self._query = query
        self.alias = query.source.alias
        self._auto = auto
        self._fields = {field.name: field for field in snapshot.fields()}
        self._lowered: dict[str, IndexField] | None = None  # By lower-case name. Built on first use.
        self._boosts = {field.number: self._fields.get(name + BOOST) for name, field in self._fields.items()}
        self._declared = declared

    def all(self) -> Collection[IndexField]:
        return self._fields.values()

    def has(self, name: str) -> bool:
        """Whether there is a field of exactly this name."""
        return name in self._fields

    def number(self, name: str) -> int:
        """Return the number of the field with exactly this name. Raises KeyError."""
        return self._fields[name].number

    def boosts_of(self, number: int) -> IndexField | None:
        """Return the field that has the boosts of the field with this number, or None if no map boosts that."""
        return self._boosts[number]

    def find_of(self, expression: Expression, *, exact: bool = False, search: bool = False) -> IndexField | None:
        """The field that an expression means: a path, or the key or the aggregation of a group."""
        path = grouped_path(expression, self._query) or as_path(expression)
        if path is None:
            raise InvalidQuery(f"expected a field at position {getattr(expression, 'position', 0)}")
        return self.find(path, exact=exact, search=search)

    def find_vectors(self, expression: Expression) -> IndexField | None:
        """The field that the first argument of vector.search() means."""
        if self._auto:
            return self.find(Path((vector_name(expression, self.alias),)))
        # Clients wrap the name of a field in its type; the definition has decided that already.
        return self.find(vector_path(expression))

    def find(self, path: Path, *, exact: bool = False, search: bool = False) -> IndexField | None:
        """The field, or None when no entry has it. Raises InvalidQuery when the index cannot have it."""
        path = path.without(self.alias)
        text = path.text
        if self._auto and (path.quoted or path.written) and path.auto_name in (self._declared or ()):
            text = path.auto_name
        if self._auto and (exact or search):
            wrapped_field = self._fields.get(f"{'exact' if exact else 'search'}({text})")
            if wrapped_field is not None:
                return wrapped_field
        return self._fields.get(text) or self._find_otherwise(text)

    def _find_otherwise(self, text: str) -> IndexField | None:
        """The field that another spelling of the path names."""
        if self._lowered is None:
            self._lowered = {to_lower(field.name): field for field in self._fields.values()}
        spellings = (text, text.replace("[]", "").replace(".", "_"))
        for spelling in spellings:
            index_field = self._fields.get(spelling) or self._lowered.get(to_lower(spelling))
            if index_field is not None:
                return index_field
        if self._declared is None:
            return None
        declared_names = {to_lower(name) for name in self._declared}
        if not any(to_lower(spelling) in declared_names for spelling in spellings):
            raise FieldNotIndexed(
                f"The field '{text}' is not indexed, cannot query/sort on fields that are not indexed"
            )
        return None
