"""Functions that sessions call at their steps. They may change what they get; an exception stops the step."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from pynori.errors import InvalidQuery


@dataclass(frozen=True, slots=True)
class DocumentEvent:
    """A document that a session writes."""

    id: str
    value: Any  # None for a document that is deleted without having been read
    metadata: dict[str, Any]


@dataclass(slots=True)
class QueryEvent:
    """A query that a session is about to ask."""

    text: str
    parameters: dict[str, Any]

    def where(self, condition: str, /, **parameters: Any) -> None:
        """Add a condition that holds whatever else the query says. Raises: InvalidQuery."""
        from pynori.rql import format_query, parse
        from pynori.rql.ast import And

        for name, value in parameters.items():
            if self.parameters.get(name, value) != value or f"${name}" in self.parameters:
                raise InvalidQuery(f"the query and a hook give different values to the parameter ${name}")
        query, added = parse(self.text), parse(f"from Documents where {condition}").where
        assert added is not None
        self.text = format_query(replace(query, where=added if query.where is None else And((query.where, added))))
        self.parameters |= parameters


@dataclass(frozen=True, slots=True)
class Hooks:
    """Append a function to a list: `db.session_hooks.before_store.append(stamp)`."""

    before_store: list[Callable[[DocumentEvent], object]] = field(default_factory=list)
    before_delete: list[Callable[[DocumentEvent], object]] = field(default_factory=list)
    after_save: list[Callable[[DocumentEvent], object]] = field(default_factory=list)
    before_query: list[Callable[[QueryEvent], object]] = field(default_factory=list)

    def copy(self) -> Hooks:
        return Hooks([*self.before_store], [*self.before_delete], [*self.after_save], [*self.before_query])
