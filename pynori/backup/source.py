"""The interface through which a backup reads a database, whether a server or an embedding program has it open.

`Source` is the database. `Moment` is its state at the one point in time that the backup holds.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

from pynori_core.documents import DocumentSnapshot

from pynori.security.keys import Key


@dataclass(frozen=True, slots=True)
class Origin:
    """Where a database is served. A restore asks there whether the original still exists."""

    host: str = ""  # the name of the machine, which tells what a loopback URL means
    urls: tuple[str, ...] = ()
    group: str = ""  # the id of its group of instances
    copy_count: int = 0  # its replication factor, or 0 if that is not known


@dataclass(frozen=True, slots=True)
class Moment:
    """A snapshot of a database's documents, with its record, identities and compare-exchange values at that time."""

    snapshot: DocumentSnapshot
    time: datetime
    record: dict[str, Any]
    identities: Mapping[str, int] = field(default_factory=dict)
    values: Iterable[tuple[bytes, bytes]] = ()  # compare-exchange values as they are stored, in the order of their keys
    raft_index: int = 0
    cluster_commands: int = 0  # The number of document commands that cluster-wide transactions have made.
    origin: Origin | None = None
    doubt: str = ""  # Why this may not be the database's latest state, or "" if there is no reason.


@dataclass
class Source(ABC):
    """A database that can be backed up. Its methods block, and are called in the backup's thread."""

    name: str
    database_id: str
    node_tag: str
    key: Key | None
    snapshot: Callable[[], DocumentSnapshot]
    index_directory: Path | None

    @abstractmethod
    def moment(self) -> AbstractContextManager[Moment]: ...

    @abstractmethod
    def while_still(self, index: Path, call: Callable[[], object]) -> bool:
        """Call `call` while the files of an index do not change. Return False if the index's files are of no use."""

    def keeping_deletions(self) -> AbstractContextManager[object]:
        """Return a context manager during which no tombstone is purged."""
        return nullcontext()
