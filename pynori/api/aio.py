"""A database for asyncio. Each method is that of `Database`, so both forms behave alike."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable, Sequence
from contextlib import suppress
from functools import partial
from types import UnionType
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload

from pynori.api.aio_calls import AsyncWatch, Calls, admit, awaited, immediate, like
from pynori.api.aio_collection import AsyncBatch, AsyncCollection
from pynori.api.aio_session import AsyncSession
from pynori.api.collection import IndexedFields, UniqueFields, collection_of
from pynori.api.database import Database
from pynori.api.document import Document
from pynori.api.precedence import Precedence
from pynori.api.querying.conditions import Condition
from pynori.api.subscriptions import AsyncSubscription, OnChange, Strategy
from pynori.api.transactions import attempts
from pynori.api.write_order import has_precedence
from pynori.errors import InvalidArgument, Overloaded
from pynori.limits import SESSION_REQUESTS_MAX

if TYPE_CHECKING:
    from typing_extensions import TypeForm

    from pynori.api.migrations.definitions import Migration, MigrationReport

T = TypeVar("T")


class AsyncDatabase:
    """The asyncio form of `Database`, as returned by `pynori.aopen`. It is not bound to an event loop.

    A cancelled write may still be stored. Later writes wait for it.

    Attributes:
        sync: The same database with blocking methods.
    """

    def __init__(self, database: Database) -> None:
        self.sync = database
        self.name = database.name
        self.session_hooks = database.session_hooks
        self._calls = Calls(database.connected)

    put = awaited(Database.put, "write")
    update = awaited(Database.update, "write")
    delete = awaited(Database.delete, "write")
    query = awaited(Database.query, "query")
    get_json = awaited(Database.get_json, "read")
    collections = awaited(Database.collections)
    conflicts = awaited(Database.conflicts)
    conflict = awaited(Database.conflict)
    resolve_conflict = awaited(Database.resolve_conflict, "write")
    put_index = awaited(Database.put_index, "write", in_thread=True)
    delete_index = awaited(Database.delete_index, "write", in_thread=True)
    catalog = awaited(Database.catalog, in_thread=True)
    indexes = awaited(Database.indexes)
    index_state = awaited(Database.index_state)
    reset_index = awaited(Database.reset_index, "write", in_thread=True)
    subscriptions = awaited(Database.subscriptions)
    delete_subscription = awaited(Database.delete_subscription, "write", in_thread=True)
    set_compression = awaited(Database.set_compression, "write", in_thread=True)
    compression = awaited(Database.compression)
    migrations = awaited(Database.migrations, in_thread=True)
    backup = awaited(Database.backup)
    studio = immediate(Database.studio)

    def __repr__(self) -> str:
        return f"AsyncDatabase({self.sync.backend.location!r})"

    def _repr_html_(self) -> str:
        return self.sync._repr_html_()

    @like(Database.close)
    async def close(self) -> None:
        await self._close(self._declare_and_close)

    async def _close(self, close: Callable[[], None]) -> None:
        try:
            with suppress(Overloaded):
                await admit(self.sync.backend.write_order)
        finally:
            try:
                await self._calls(close)
            finally:
                self._calls.close()

    def _declare_and_close(self) -> None:
        """`collection` cannot wait for the database, so a program that has not written has stored no rule yet."""
        with self.sync:
            self.sync.connected.declare_unreported()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self._close(self._declare_and_close if kind is None else self.sync.close)

    @overload
    def collection(
        self, kind: str, *, unique: UniqueFields = (), indexes: IndexedFields = ()
    ) -> AsyncCollection[Document]: ...
    @overload
    def collection(
        self,
        kind: type[T],
        name: str | None = None,
        *,
        unique: UniqueFields = (),
        indexes: IndexedFields = (),
        base: type[Any] | None = None,
        subclasses: Iterable[type[Any]] = (),
    ) -> AsyncCollection[T]: ...
    @overload
    def collection(
        self,
        kind: TypeForm[T],
        name: str | None = None,
        *,
        unique: UniqueFields = (),
        indexes: IndexedFields = (),
        base: type[Any] | None = None,
        subclasses: Iterable[type[Any]] = (),
    ) -> AsyncCollection[T]: ...
    @overload
    def collection(
        self,
        kind: type[Any] | UnionType,
        name: str | None = None,
        *,
        unique: UniqueFields = (),
        indexes: IndexedFields = (),
        base: type[Any] | None = None,
        subclasses: Iterable[type[Any]] = (),
    ) -> AsyncCollection[Any]: ...
    @like(Database.collection)
    def collection(
        self,
        kind: Any,
        name: str | None = None,
        *,
        unique: UniqueFields = (),
        indexes: IndexedFields = (),
        base: type[Any] | None = None,
        subclasses: Iterable[type[Any]] = (),
    ) -> AsyncCollection[Any]:
        made = collection_of(self.sync.connected, kind, name, unique, indexes, base, subclasses)
        self.sync.connected.classes.homes.note(made.model, made.name)
        return AsyncCollection(made, self._calls)

    @like(Database.get)
    async def get(self, id: str) -> Document | None:
        return self.sync.get(id) if self.sync.backend.reads_at_once() else await self._calls.read(self.sync.get, id)

    @like(Database.watch)
    def watch(
        self, collection: str | None = None, *, since: str | None = None, timeout: float | None = None
    ) -> AsyncWatch[Document]:
        return AsyncWatch(self._calls, lambda: self.sync.watch(collection, since=since, timeout=timeout))

    @overload
    def subscribe(
        self,
        name: str,
        source: type[T] | AsyncCollection[T],
        condition: Condition | str = "",
        *,
        deletions: bool = False,
        start: str = "beginning",
        on_change: OnChange | None = None,
        batch_size: int = 256,
        strategy: Strategy = "concurrent",
        timeout: float | None = None,
        consumers: Sequence[str] | None = None,
    ) -> AsyncSubscription[T]: ...
    @overload
    def subscribe(
        self,
        name: str,
        source: str | UnionType | None = None,
        condition: Condition | str = "",
        *,
        deletions: bool = False,
        start: str = "beginning",
        on_change: OnChange | None = None,
        batch_size: int = 256,
        strategy: Strategy = "concurrent",
        timeout: float | None = None,
        consumers: Sequence[str] | None = None,
    ) -> AsyncSubscription[Any]: ...
    @like(Database.subscribe)
    def subscribe(
        self,
        name: str,
        source: Any = None,
        condition: Condition | str = "",
        *,
        deletions: bool = False,
        start: str = "beginning",
        on_change: OnChange | None = None,
        batch_size: int = 256,
        strategy: Strategy = "concurrent",
        timeout: float | None = None,
        consumers: Sequence[str] | None = None,
    ) -> AsyncSubscription[Any]:
        source = source.sync if isinstance(source, AsyncCollection) else source
        define = partial(
            self.sync.subscribe, name, source, condition, deletions=deletions, start=start, consumers=consumers
        )
        return AsyncSubscription(
            self._calls, partial(define, on_change=on_change, batch_size=batch_size, strategy=strategy, timeout=timeout)
        )

    @like(Database.batch)
    def batch(self) -> AsyncBatch:
        return AsyncBatch(self.sync.batch(), self._calls)

    @like(Database.session)
    def session(self, *, requests_max: int | None = SESSION_REQUESTS_MAX) -> AsyncSession:
        return AsyncSession(self.sync.session(requests_max=requests_max), self._calls)

    @like(Database.migrate)
    async def migrate(
        self,
        migrations: Iterable[Migration],
        *,
        dry_run: bool = False,
        progress: bool | Callable[[MigrationReport], object] = False,
    ) -> list[MigrationReport]:
        if isinstance(migrations, Iterable):
            migrations = map(_refuse_async_handles, migrations)
        call = partial(self.sync.migrate, migrations, dry_run=dry_run, progress=progress)
        return await self._calls.run(call, "long write", in_thread=True)

    async def transaction(self, function: Callable[[AsyncSession], Awaitable[T]]) -> T:
        """As `Database.transaction`, for a coroutine function that takes an `AsyncSession`."""
        for attempt in attempts(self.sync.connected, self.session_hooks):
            session = AsyncSession(attempt.session, self._calls)
            if attempt.precedence.is_due:
                await self._take_precedence(attempt.precedence)
            token = has_precedence.set(bool(attempt.precedence.id))
            try:
                result = await attempt.run_async(partial(function, session))
            except Exception as error:
                if await session._calls.write(attempt.has_read_consistently, error):
                    raise
            else:
                if await session._calls.write(attempt.commit):
                    return result
            finally:
                if attempt.precedence.id:
                    self._calls.begin_urgently(attempt.precedence.end)
                has_precedence.reset(token)
                attempt.end()
            await asyncio.sleep(attempt.pause_ms / 1_000)
        raise AssertionError("the last try returns or raises")

    async def _take_precedence(self, precedence: Precedence) -> None:
        await admit(self.sync.backend.write_order)  # The writes of the attempt will not wait.
        try:
            await self._calls(precedence.take)
        except asyncio.CancelledError:
            self._calls.begin_urgently(precedence.renounce)
            raise

    @like(Database.scan)
    def scan(
        self, *, prefix: str | None = None, collection: str | None = None, start_after: str = "", skip: int = 0,
        limit: int | None = None, newest_first: bool = False,
    ) -> AsyncIterator[Document]:  # fmt: skip
        order = partial(self.sync.scan, prefix=prefix, collection=collection, newest_first=newest_first)
        return self._calls.each(partial(order, start_after=start_after, skip=skip, limit=limit), first_kind="query")


class Opening(Coroutine[Any, Any, AsyncDatabase]):
    """The result of `pynori.aopen`: a coroutine that opens the database, and that also works with `async with`."""

    def __init__(self, open: Callable[[], Database]) -> None:
        async def opened() -> AsyncDatabase:
            return AsyncDatabase(await asyncio.to_thread(open))

        self._coroutine = opened()

    def __await__(self) -> Generator[Any, None, AsyncDatabase]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> AsyncDatabase:
        self._database = await self._coroutine
        return self._database

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self._database.__aexit__(kind)


def _refuse_async_handles(migration: Migration) -> Migration:
    """Return a migration, unless its function refers to an asyncio handle, whose calls it could not await."""
    from pynori.api.migrations.fingerprints import captured_by, globals_of

    function = getattr(migration, "change", None)
    if not inspect.isfunction(function) or "sync" in function.__code__.co_names:
        return migration
    values = [*globals_of(function).values(), *captured_by(function)]
    if any(isinstance(value, AsyncDatabase | AsyncCollection) for value in values):
        raise InvalidArgument(
            f"the function of migration '{migration.name}' uses an asyncio handle, whose calls it cannot await. "
            "Write through the step, and read through the step or db.sync."
        )
    return migration
