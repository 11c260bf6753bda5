"""What a database needs of the place where its data is: this process, the process that holds a folder, or servers.

Any thread may call a backend. Its methods block, and raise the errors of `pynori.errors`.
"""

from __future__ import annotations

import atexit
import threading
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from typing import Any

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import Batch

from pynori.api.document import Document
from pynori.api.options import Options
from pynori.api.records import Stored, Written
from pynori.api.snapshot import Scan, SnapshotSource, begin_scan
from pynori.documents.statistics import DatabaseStatistics
from pynori.documents.watching import ChangePage
from pynori.errors import InvalidArgument, from_engine
from pynori.runtime.scheduling.threads import run_aside

HANDED_OVER = "the batch is already committed. Start a new batch."


class Command(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A put, or without a body a delete."""

    id: str
    body: bytes | None
    expected: str | None = None  # change vector; "": the document must be new
    keeps_collection: bool = False  # the caller has named none, so that of a stored document counts


class Transaction:
    """Commands that are written together, once. The engine checks each as it is added, wherever it will be written."""

    __slots__ = ("_adding", "_is_closed", "commands", "native")

    def __init__(self, commands: Iterable[Command] = ()) -> None:
        self.commands: list[Command] = []
        self.native = Batch()
        self._is_closed = False
        self._adding = threading.Lock()  # coroutines add from several threads
        for command in commands:
            self.add(command)

    def add(self, command: Command) -> None:
        """Raises: InvalidArgument, InvalidJson, LimitExceeded; nothing is added then."""
        if self._is_closed:
            raise InvalidArgument(HANDED_OVER)
        try:
            with self._adding:
                if command.body is None:
                    self.native.delete(command.id, command.expected)
                else:
                    self.native.put(command.id, command.body, command.expected)
                self.commands.append(command)
        except EngineError as error:
            raise from_engine(error) from error

    def close(self) -> None:
        """Take no more commands. Raises: InvalidArgument the second time."""
        if self._is_closed:
            raise InvalidArgument(HANDED_OVER)
        self._is_closed = True


class Load(msgspec.Struct, frozen=True, tag=True):
    """Asks for documents, and for those whose ids stand at some paths in them."""

    ids: tuple[str, ...]
    includes: tuple[str, ...] = ()


class Query(msgspec.Struct, frozen=True, tag=True):
    """Asks a query. body: that of `POST /queries`."""

    body: bytes


Question = Load | Query


class Backend(ABC):
    """One open database."""

    name: str
    location: str  # a folder, mem:// or an address
    is_local = False  # reads take microseconds

    @abstractmethod
    def close(self) -> None:
        """Closing twice is harmless."""

    @abstractmethod
    def release(self) -> None:
        """End what runs in the background, since the program ends. Its last functions may still make calls."""

    @abstractmethod
    def database_id(self) -> str: ...

    def server_url(self) -> str | None:
        """The address of a node that serves pages; None: the database has no server."""
        return None

    # ---- documents

    @abstractmethod
    def read(self, id: str) -> Stored | None: ...

    def reader(self, kept: object) -> Callable[[str], Stored | None]:
        """The quickest function that does what `read` does. It keeps an object alive."""

        def read(id: str, _: object = kept) -> Stored | None:
            return self.read(id)

        return read

    def read_latest(self, id: str) -> Stored | None:
        """As `read`, from where the next write will go."""
        return self.read(id)

    def head(self, id: str) -> Stored | None:
        """As `read_latest`, but the JSON may be left out."""
        return self.read_latest(id)

    @abstractmethod
    def ask(self, questions: Sequence[Question]) -> list[bytes]:
        """The answers as JSON, with `Results` and `Includes`. One request asks all questions."""

    @abstractmethod
    def write(self, transaction: Transaction) -> Sequence[Written]: ...

    def put(self, id: str, body: bytes, expected: str | None) -> Written:
        return self.write(Transaction([Command(id, body, expected)]))[0]

    @abstractmethod
    def new_ids(self, prefix: str, count: int) -> list[str]:
        """Ids such as `products/1-A`, which nobody else gets. prefix: with its slash."""

    @abstractmethod
    def collections(self) -> dict[str, int]: ...

    def count(self) -> int:
        return sum(self.collections().values())

    def scan(
        self, prefix: str | None, collection: str | None, start_after: str, skip: int, limit: int | None,
        newest_first: bool,
    ) -> Scan[Document]:  # fmt: skip
        return begin_scan(
            self.snapshot(), prefix=prefix, collection=collection, start_after=start_after, skip=skip, limit=limit,
            newest_first=newest_first, ends_snapshot=True,
        )  # fmt: skip

    @abstractmethod
    def changes_after(self, position: str | None, collection: str | None, wait_ms: int) -> ChangePage:
        """As `pynori.documents.watching.changes_after`. Without a change it waits for one, up to `wait_ms`."""

    @abstractmethod
    def parcel_after(self, etag: int) -> bytes:
        """As `pynori.documents.transfer.parcel_after`."""

    @abstractmethod
    def parcel_of_chunks(self, names: bytes) -> bytes: ...

    @abstractmethod
    def put_parcel(self, parcel: bytes) -> None: ...

    # ---- indexes

    @abstractmethod
    def indexes(self) -> list[dict[str, Any]]: ...

    @abstractmethod
    def put_indexes(self, definitions: list[dict[str, Any]]) -> None: ...

    @abstractmethod
    def delete_index(self, name: str) -> None: ...

    # ---- what only files can tell

    @abstractmethod
    def snapshot(self) -> SnapshotSource: ...

    @abstractmethod
    def last_etag(self) -> int: ...

    @abstractmethod
    def statistics(self) -> DatabaseStatistics: ...

    @abstractmethod
    def checkpoint(self) -> None: ...


class Connected:
    """A backend in use. Whatever needs the backend keeps this, and the last one to drop it closes the backend."""

    def __init__(self, backend: Backend, options: Options) -> None:
        self.backend = backend
        self.options = options
        self.closers = ExitStack()
        self.closers.callback(backend.close)
        self._finalizer = weakref.finalize(self, run_aside, self.closers.close)
        self._finalizer.atexit = False
        _in_use.add(self)

    def close(self) -> None:
        if self._finalizer.detach() is not None:
            _in_use.discard(self)
            self.closers.close()


_in_use: weakref.WeakSet[Connected] = weakref.WeakSet()


@atexit.register
def _release_all() -> None:
    for each in list(_in_use):
        each.backend.release()
