"""The interface through which one shard's database reaches the other shards, to send them writes and read documents.

`Neighbours` is that interface, and `Database.neighbours` is None if the database is not sharded. The engine reads only
the ids in its own buckets, and raises an error for any other. Code that may need such a *foreign* document reads it
through `DeferredReads` if it runs on the event loop, or through `BlockingReads` if it runs in a thread.

A *question* is a script's request for a counter, an attachment or a time series (`script_extensions.py`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

import msgspec
from pynori_core.base import ConflictError, EngineError
from pynori_core.documents import Applied, Batch, CommandResult, DocumentSnapshot, key_of

from pynori.documents.foreign_rows import ForeignRow, ShardImports
from pynori.errors import WrongShard

if TYPE_CHECKING:
    import asyncio

Result = TypeVar("Result")
Holds = Callable[[str], bool]


class ForeignDocument(msgspec.Struct, array_like=True, frozen=True, tag=1):
    """A document of another shard, with the attributes of a `StoredDocument` that make sense outside its shard."""

    id: str
    json: bytes
    change_vector: str
    last_modified: str
    collection: str
    flags: str

    @property
    def size_bytes(self) -> int:
        return len(self.json)


class ForeignConflict(msgspec.Struct, array_like=True, frozen=True, tag=2):
    """A document of another shard that is in conflict."""

    id: str
    message: str
    etag: int


Fetched = ForeignDocument | ForeignConflict | None


class Neighbours(Protocol):
    """The other shards, as one instance of a shard reaches them. Belongs to the event loop."""

    @property
    def holds(self) -> Holds:
        """A function that tells whether this shard holds an id. Its results never change. Any thread may call it."""

    @property
    def imports(self) -> ShardImports:
        """The calls that only imports make."""

    def lets_pass(self, batch: Batch, is_accepted: bool) -> bool:
        """Return whether a batch can go straight to this instance's writer."""

    def submit(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> asyncio.Future[list[CommandResult]]:
        """Write a batch that has to wait or concerns other shards, all of it or nothing."""

    async def write_frame(self, batch: Batch, submit: Callable[[Batch], Awaitable[Applied]]) -> Applied:
        """Give replicated items to the writer with `submit`, as soon as no lock is in their way."""

    def claim_room(self, size_bytes: int) -> AbstractAsyncContextManager[bool]:
        """Return a context in which to write so many replicated bytes. It gives False if they have to wait for room."""

    async def wait_for_parts(self, timestamp: int, id: str | None = None) -> None:
        """Return when this shard has its parts of the running batches that may be dated up to `timestamp`, in ticks.

        With an `id`, only the parts with that document count. Raises ShardUnavailable if one waits for a node.
        """

    async def fetch(self, ids: Sequence[str], has_json: bool = True, moment_id: str = "") -> list[Fetched]:
        """Return the document of each id from the shard that holds it, as it is now or at a held moment."""

    async def ask(self, id: str, question: str, moment_id: str = "") -> bytes:
        """Return the result of a script's question about the extensions of a document, from the shard that holds it."""

    async def has_prefix(self, prefix: str) -> bool:
        """Return whether `numbers.has_prefix` may be true for any one shard."""

    async def last_taken_in_each(self, prefix: str, suffix: str, low: int, high: int) -> list[int | None] | None:
        """Return the result of `numbers.last_taken` in each shard, or None if one does not give it."""


def read_for_neighbour(snapshot: DocumentSnapshot, id: str, has_json: bool) -> Fetched:
    """Return what `Neighbours.fetch` gives another shard for one id."""
    try:
        stored = (snapshot.get if has_json else snapshot.head)(id, conflict_raises=True)
    except ConflictError as error:
        return ForeignConflict(error.document_id, str(error), error.offset)
    if stored is None:
        return None
    json = stored.json if has_json else b""
    return ForeignDocument(stored.id, json, stored.change_vector, stored.last_modified, stored.collection, stored.flags)


def as_read(fetched: Fetched, conflict_raises: bool) -> ForeignDocument | None:
    """Return a fetched document, or raise for a conflict, exactly as a snapshot would for a local one."""
    if not isinstance(fetched, ForeignConflict):
        return fetched
    if not conflict_raises:
        return None
    error = ConflictError(fetched.message, fetched.etag, 0)
    error.document_id = fetched.id
    raise error


def _key(id: str) -> bytes | str:
    """Return the key of an id, or the id itself if no document can have it."""
    try:
        return key_of(id)
    except ValueError, EngineError:
        return id


class DeferredReads:
    """Reads from other shards for code on the event loop, which cannot wait for them.

    What has not been fetched reads as missing, and is noted as lacking. The caller then discards what it has computed,
    awaits `fetch_lacking`, and computes it again.
    """

    def __init__(self, neighbours: Neighbours, moment_id: str = "") -> None:
        """With a `moment_id`, it reads the moments that the shards hold under that id."""
        self.holds = neighbours.holds
        self._moment_id = moment_id
        self._neighbours = neighbours
        self._documents: dict[bytes | str, Fetched] = {}  # by `_key`, so that each spelling of an id reads the same
        self._results: dict[str, bytes] = {}  # by question
        self._lacking_ids: dict[str, None] = {}
        self._lacking_questions: dict[str, str] = {}  # each with the id of its document

    @property
    def is_lacking(self) -> bool:
        return bool(self._lacking_ids or self._lacking_questions)

    def lacks(self, id: str) -> bool:
        return id in self._lacking_ids

    def read(self, id: str, conflict_raises: bool) -> Any:
        """Serve as the hook `DocumentSnapshot.elsewhere`. NotImplemented tells the snapshot to read the id itself."""
        if self.holds(id):
            return NotImplemented
        if _key(id) not in self._documents:
            self._lacking_ids[id] = None
            return None
        return as_read(self._documents[_key(id)], conflict_raises)

    def ask(self, topic: str, id: str, *values: Any) -> Any:
        """Return the result of a script's question about another shard's document, or None while that is lacking."""
        question = msgspec.json.encode((topic, id, *values)).decode()
        if question not in self._results:
            self._lacking_questions[question] = id
            return None
        return msgspec.json.decode(self._results[question])

    async def fetch(self, ids: Iterable[str]) -> None:
        """Fetch those of some documents that other shards hold, unless they are here already."""
        wanted = [id for id in dict.fromkeys(ids) if _key(id) not in self._documents and not self.holds(id)]
        if wanted:
            fetched = await self._neighbours.fetch(wanted, moment_id=self._moment_id)
            self._documents.update(zip(map(_key, wanted), fetched, strict=True))

    async def fetch_lacking(self) -> None:
        await self.fetch(self._lacking_ids)
        self._lacking_ids.clear()
        while self._lacking_questions:
            question, id = self._lacking_questions.popitem()
            self._results[question] = await self._neighbours.ask(id, question, self._moment_id)


class BlockingReads:
    """Reads from other shards for a thread, which waits while the event loop fetches them."""

    def __init__(self, neighbours: Neighbours, loop: asyncio.AbstractEventLoop) -> None:
        self.holds = neighbours.holds
        self.neighbours = neighbours
        self.moment_id = ""  # of the held moment from which documents and their extensions are fetched
        self._loop = loop

    def read(self, id: str, conflict_raises: bool) -> Any:
        """Serve as the hook `DocumentSnapshot.elsewhere`. NotImplemented tells the snapshot to read the id itself.

        On the event loop, which must not block, this raises WrongShard for another shard's id.
        """
        if self.holds(id):
            return NotImplemented
        return as_read(self.fetch([id])[0], conflict_raises)

    def fetch(self, ids: Sequence[str], has_json: bool = True) -> list[Fetched]:
        return self.wait_for(self.neighbours.fetch(ids, has_json, self.moment_id))

    def has_prefix(self, prefix: str) -> bool:
        return self.wait_for(self.neighbours.has_prefix(prefix))

    def read_rows(
        self, id: str | None, read: str, arguments: Sequence[Any], options: Mapping[str, Any]
    ) -> list[ForeignRow]:
        return self.wait_for(self.neighbours.imports.read_rows(id, read, arguments, options))

    def ask(self, topic: str, id: str, *values: Any) -> Any:
        """Return the result of a script's question about another shard's document."""
        question = msgspec.json.encode((topic, id, *values)).decode()
        return msgspec.json.decode(self.wait_for(self.neighbours.ask(id, question, self.moment_id)))

    def wait_for(self, work: Coroutine[Any, Any, Result]) -> Result:
        import asyncio  # an embedded database opens without it

        if asyncio._get_running_loop() is self._loop:
            work.close()
            raise WrongShard("the request needs a document that another shard holds")
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()
