"""Hooks, which are functions that a session calls before a store, a delete or a query, and after a save.

A hook may change the event that it is given. If it raises an exception, the operation is aborted.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from pynori.errors import InvalidQuery


@dataclass(frozen=True, slots=True)
class DocumentEvent:
    """The argument of the `before_store`, `before_delete` and `after_save` hooks.

    Attributes:
        id: The document id.
        value: The object, or `None` for a document that is deleted without having been loaded.
        metadata: The document's metadata, which a `before_store` hook may change.
    """

    id: str
    value: Any  # None for a document that is deleted without having been read
    metadata: dict[str, Any]


@dataclass(slots=True)
class QueryEvent:
    """The argument of a `before_query` hook.

    Attributes:
        text: The RQL query, which the hook may change.
        parameters: The query's parameters.
    """

    text: str
    parameters: dict[str, Any]

    def where(self, condition: str, /, **parameters: Any) -> None:
        """Restrict the query with an additional RQL condition, such as a tenant filter."""
        from pynori.rql import format_query, parse
        from pynori.rql.ast import And

        for name, value in parameters.items():
            if self.parameters.get(name, value) != value or f"${name}" in self.parameters:
                raise InvalidQuery(f"the parameter ${name} has different values in the query and in a hook")
        query, added = parse(self.text), parse(f"from Documents where {condition}").where
        assert added is not None
        self.text = format_query(replace(query, where=added if query.where is None else And((query.where, added))))
        self.parameters |= parameters


@dataclass(frozen=True, slots=True)
class Hooks:
    """Lists of functions that a session calls: `db.session_hooks.before_store.append(stamp)`.

    An exception in a hook aborts the operation.

    Attributes:
        before_store: Called with a `DocumentEvent` for each new or changed object before a save.
        before_delete: Called with a `DocumentEvent` for each delete before a save.
        after_save: Called with a `DocumentEvent` for each stored object after a save.
        before_query: Called with a `QueryEvent` before each query.
    """

    before_store: list[Callable[[DocumentEvent], object]] = field(default_factory=list)
    before_delete: list[Callable[[DocumentEvent], object]] = field(default_factory=list)
    after_save: list[Callable[[DocumentEvent], object]] = field(default_factory=list)
    before_query: list[Callable[[QueryEvent], object]] = field(default_factory=list)

    def copy(self) -> Hooks:
        """Return an independent copy of the lists."""
        return Hooks([*self.before_store], [*self.before_delete], [*self.after_save], [*self.before_query])
