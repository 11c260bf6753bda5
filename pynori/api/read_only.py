"""Refuses every write of a database that was opened with `read_only=True`, before anything is sent or stored."""

from __future__ import annotations

from abc import abstractmethod
from typing import TYPE_CHECKING, Any, NoReturn, cast

from pynori.api.backend import Backend, Operations, Transaction
from pynori.api.records import ReceivedResult
from pynori.errors import ReadOnly

if TYPE_CHECKING:
    from pynori.documents.guards import PrecedenceRequest

# Any other method of `Operations` counts as a write.
_READING_OPERATIONS = frozenset((
    "back_up_to", "configuration", "conflict_versions", "conflicted_ids", "counters", "index_state",
    "query_sources", "read_attachment", "read_series", "revisions", "subscriptions", "validate_schema",
))  # fmt: skip


class ReadOnlyBackend(Backend):
    """Overrides the writes of the backend class that follows it among the bases."""

    refusal = "the database was opened with read_only=True. Open it without that option to change it."

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.operations = cast("Operations", _ReadOnlyOperations(self.operations, self.refusal))

    def _refuse(self, *arguments: Any, **keywords: Any) -> NoReturn:
        raise ReadOnly(self.refusal)

    put = edit = upsert = increment = stage = new_id = new_ids = _refuse
    change_catalog = put_indexes = delete_index = checkpoint = worker_socket = _refuse

    def write(self, transaction: Transaction) -> list[ReceivedResult]:
        if transaction.commands:
            self._refuse()
        self.confirm_reads(transaction)
        return []

    @abstractmethod
    def confirm_reads(self, transaction: Transaction) -> None:
        """Raise ConcurrencyError if what a transaction without commands has read is outdated."""

    def take_precedence(self, request: PrecedenceRequest) -> str:
        """Give no precedence, so that a reader never makes writers wait."""
        return ""


class _ReadOnlyOperations:
    def __init__(self, operations: Operations, refusal: str) -> None:
        self._operations = operations
        self._refusal = refusal

    def _refuse(self, *arguments: Any, **keywords: Any) -> NoReturn:
        raise ReadOnly(self._refusal)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._operations, name) if name in _READING_OPERATIONS else self._refuse
