"""What a selection consists of: its `Criteria`, and the `Scope` of its session if it has one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

import msgspec

from pynori.api.documents import Documents
from pynori.api.query_guards import QueryGuards
from pynori.api.querying.assignments import Assignments
from pynori.api.querying.conditions import Condition
from pynori.api.querying.includes import Include
from pynori.api.querying.sort_keys import SortKey
from pynori.api.records import Stored


class Scope(Protocol):
    """What a selection needs of the session to which it belongs."""

    def begin(self, documents: Documents[Any]) -> Sequence[Condition]:
        """Count a request, and return the conditions that hooks add to it."""

    def warn_if_ended(self) -> None:
        """Warn that a write is not stored if the session's transaction has ended."""

    def track(self, documents: Documents[Any], stored: Stored) -> Any:
        """Return the session's object for a document that was read."""

    def related(self, kind: type[Any], stored: Stored) -> Any:
        """Return the session's object for an included document, or None if the session has deleted it."""

    def check_current(self, stored: Stored) -> None:
        """Raise ConcurrencyError if the session's object for a document is an older version."""

    def guard(self, id: str, change_vector: str) -> None:
        """Let a transaction fail if this version is replaced."""

    @property
    def guards_reads(self) -> bool: ...
    @property
    def query_guards(self) -> QueryGuards | None: ...
    def note_included(self, included: Mapping[str, msgspec.Raw]) -> None: ...
    def is_deleted(self, stored: Stored) -> bool: ...
    def has_changed(self, record: object) -> bool: ...
    def assign(self, records: Sequence[object], assignments: Assignments) -> None: ...
    def delete(self, record: object) -> None: ...


class Criteria(msgspec.Struct, frozen=True):
    conditions: tuple[Condition, ...] = ()
    order: tuple[SortKey, ...] = ()
    limit: int | None = None
    offset: int = 0
    includes: tuple[Include, ...] = ()
    skips_invalid: bool = False
    shard_context: tuple[str, ...] = ()  # If it has ids, only their shards are read.

    @property
    def is_paged(self) -> bool:
        return self.limit is not None or self.offset > 0

    @property
    def limit_of_first(self) -> int:
        return 0 if self.limit == 0 else 1
