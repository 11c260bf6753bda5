"""The state document of a CDC sink, which records how far the load and the stream have come.

It is written in the same transaction as the documents that it accounts for, so the two always agree. FORMAT.md
describes its fields.
"""

from __future__ import annotations

import msgspec

from pynori.cdc.definition import Column
from pynori.cdc.fingerprints import Fingerprint
from pynori.cdc.history import History
from pynori.cdc.holdings import Holdings
from pynori.cdc.slots import parse_lsn
from pynori.errors import DocumentConflict, OperationFailed

STATES = "@cdc-states"
VERSION = 1
# A minor version adds only optional fields.
MINOR_VERSION = 4


class TableState(msgspec.Struct, rename="pascal"):
    """The progress of one table's load. An interrupted load resumes after `last_key_values`."""

    initial_load_completed: bool = False
    last_key_values: list[str] | None = None
    key_columns: list[str] | None = None


class CollectionState(msgspec.Struct, rename="pascal"):
    """The state of one root table, together with all tables that are embedded in it."""

    digest: str  # of the mapping with which it was loaded; "": it has to be loaded again
    since_lsn: str = "0/0"  # its load has seen all transactions that were committed before
    is_reload: bool = False  # documents of rows that are gone have yet to be deleted
    sweep: tuple[str, int] | None = None  # the `Mark` from before the reload
    fingerprints: list[Fingerprint] | msgspec.UnsetType = msgspec.UNSET  # of its tables, parents first
    # A warning that the collection may be stale: `Sparing.discards` at the time of the warning, and its reason.
    staleness: tuple[int, str] | msgspec.UnsetType = msgspec.UNSET
    # By the path of a table, its `tracked_columns`, and former ones that documents may still hold.
    other_columns: dict[str, list[Column]] | msgspec.UnsetType = msgspec.UNSET

    def other_columns_of(self, path: str) -> list[Column]:
        return [] if self.other_columns is msgspec.UNSET else self.other_columns.get(path, [])


class State(msgspec.Struct, rename="pascal"):
    configuration_name: str
    version: int = VERSION
    minor_version: int | msgspec.UnsetType = msgspec.UNSET
    slot_name: str = ""  # "": the slot has to be replaced
    slot_lsn: str | msgspec.UnsetType = msgspec.UNSET  # where the slot began, if the task has created it
    generation: int = 0
    last_lsn: str = "0/0"  # all transactions that end here or before are applied
    # For a transaction after `last_lsn` that is partly applied: its commit LSN, and how many of its changes are done.
    partial: tuple[str, int] = ("0/0", 0)
    tables: dict[str, TableState] = {}
    collections: dict[str, CollectionState] = {}
    refreshing: list[tuple[str, tuple[str, ...]]] = []  # collection and key of documents to read from the source again
    history: History | msgspec.UnsetType = msgspec.UNSET
    metadata: dict[str, object] = msgspec.field(default_factory=dict, name="@metadata")

    def json(self) -> bytes:
        self.metadata = {"@collection": STATES}
        return msgspec.json.encode(self)


def state_id(name: str) -> str:
    return f"{STATES}/{name}"


def read_state(holdings: Holdings, name: str) -> tuple[State | None, str | None]:
    """Return a task's stored state, or None, and the change vector that the next write must expect.

    If the document is in conflict, return the version that has come furthest, and None as the change vector. Raises:
    OperationFailed.
    """
    id = state_id(name)
    try:
        stored = holdings.get(id)
        texts, expected = ([], "") if stored is None else ([stored.json], stored.change_vector)
    except DocumentConflict:
        return _furthest(id, [version.json for version in holdings.conflicts(id)]), None
    return _furthest(id, texts), expected


def _furthest(id: str, texts: list[bytes]) -> State | None:
    try:
        states = [msgspec.json.decode(text, type=State) for text in texts]
        found = max(states, key=lambda each: (each.generation, parse_lsn(each.last_lsn)), default=None)
    except ValueError as error:
        raise OperationFailed(f"the document '{id}' is damaged: {error}. Delete it to load all tables again.") from None
    if found is not None and found.version > VERSION:
        raise OperationFailed(f"the document '{id}' was written by a later version of Pynori")
    return found
