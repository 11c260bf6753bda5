"""What a backup needs of a database, whether a server or a program has it open."""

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
    """Where a database is served. A restore asks there whether it still exists."""

    host: str = ""  # the name of the machine, which tells what a loopback URL means
    urls: tuple[str, ...] = ()
    group: str = ""  # the id of its group of instances


@dataclass(frozen=True, slots=True)
class Moment:
    """A database at one moment, with what the cluster keeps of it."""

    snapshot: DocumentSnapshot
    time: datetime
    record: dict[str, Any]
    identities: Mapping[str, int] = field(default_factory=dict)
    values: Iterable[tuple[bytes, bytes]] = ()  # compare-exchange values as they are stored, in the order of their keys
    raft_index: int = 0
    cluster_commands: int = 0  # the document commands that cluster-wide transactions have brought
    origin: Origin | None = None
    doubt: str = ""  # see Summary


@dataclass
class Source(ABC):
    """A database. Its methods block, and are called in the backup's thread."""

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
        """Make a call while the files of an index do not change. False: that index is of no use to a snapshot."""

    def keeping_deletions(self) -> AbstractContextManager[object]:
        """No tombstone is purged inside it."""
        return nullcontext()
