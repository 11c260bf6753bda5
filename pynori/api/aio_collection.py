"""The asyncio forms of `Collection` and `Batch`.

Each wraps the blocking object, `sync`, and runs its methods through `aio_calls.py`. The decorator `like` copies
the docstring of the blocking method.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from pynori import limits
from pynori.api.aio_calls import AsyncWatch, Calls, immediate, like, may_block
from pynori.api.aio_parts import AsyncAttachments, AsyncCounters, AsyncSelection, AsyncTimeSeries
from pynori.api.batch import Batch
from pynori.api.collection import Collection, Table
from pynori.api.document import Document
from pynori.api.extensions import Revision
from pynori.api.keys import Key
from pynori.api.mapping.class_code import runs_own_code
from pynori.api.querying.fields import Condition, Field, Fields
from pynori.api.querying.selection import Match
from pynori.api.records import Written
from pynori.api.results import Results
from pynori.api.unique import Duplicates, RuleFields, Unique
from pynori.errors import DocumentDoesNotFit, OperationCanceled

if TYPE_CHECKING:
    from pynori.api.bulk import Captured
    from pynori.api.schemas import SchemaReport


class AsyncBatch:
    """The asyncio form of `Batch`: `async with db.batch() as batch`. `put` and `delete` are not awaited."""

    def __init__(self, batch: Batch, calls: Calls) -> None:
        self.sync = batch
        self._calls = calls

    put = immediate(Batch.put)
    delete = immediate(Batch.delete)

    def __repr__(self) -> str:
        return f"Async{self.sync!r}"

    def __len__(self) -> int:
        return len(self.sync)

    @property
    def results(self) -> list[Written]:
        """The write result of each command, after the commit."""
        return self.sync.results

    @like(Batch.commit)
    async def commit(self) -> list[Written]:
        return await self._calls.write(self.sync.commit)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *exception: object) -> None:
        if kind is None:
            await self.commit()


class AsyncCollection[T]:
    """The asyncio form of `Collection`. Iterate over it with `async for`.

    Functions passed to `update` and `migrate` are ordinary functions, and run in a thread. `put_many` also accepts an
    async iterable. `key in collection` blocks; `await collection.get(key)` does not.

    Attributes:
        sync: The same collection with blocking methods.
    """

    def __init__(self, collection: Collection[T], calls: Calls) -> None:
        self.sync = collection
        self.name = collection.name
        self._calls = calls.for_class(collection.model.kind)

    def __repr__(self) -> str:
        return f"Async{self.sync!r}"

    @like(Collection.get)
    async def get(self, id: Key) -> T | None:
        is_quick = self.sync.model.is_prepared and self.sync.documents.database.backend.reads_at_once()
        return self.sync.get(id) if is_quick else await self._calls.read(self.sync.get, id)

    @like(Collection.get_many)
    async def get_many(self, ids: Iterable[Key]) -> list[T | None]:
        return await self._calls.run(partial(self.sync.get_many, ids), "query", may_block(ids))

    def __aiter__(self) -> AsyncIterator[T]:
        return self._calls.each(self.sync.__iter__)

    @like(Collection.query)
    async def query(self, condition: str = "", /, **parameters: Any) -> Results[T]:
        return await self._calls.query(self.sync.query, condition, **parameters)

    @like(Collection.count)
    async def count(self, condition: str = "", /, **parameters: Any) -> int:
        return await self._calls.query(self.sync.count, condition, **parameters)

    @like(Collection.watch)
    def watch(self, *, since: str | None = None, timeout: float | None = None) -> AsyncWatch[T]:
        return AsyncWatch(self._calls, lambda: self.sync.watch(since=since, timeout=timeout))

    id_of = immediate(Collection.id_of)
    key_of = immediate(Collection.key_of)

    def __contains__(self, id: Key) -> bool:
        return id in self.sync

    @property
    def fields(self) -> Fields:
        """The fields, for building conditions."""
        return self.sync.fields

    @like(Collection.get_versioned)
    async def get_versioned(self, id: Key) -> tuple[T, str] | None:
        return await self._calls.read(self.sync.get_versioned, id)

    @like(Collection.scan)
    def scan(self, *, on_error: Callable[[DocumentDoesNotFit], object] | None = None) -> AsyncIterator[T]:
        return self._calls.each(lambda: self.sync.scan(on_error=on_error), in_thread=on_error is not None)

    @like(Collection.where)
    def where(self, *conditions: Condition | str, **parameters: Any) -> AsyncSelection[T]:
        return AsyncSelection(self.sync.where(*conditions, **parameters), self._calls)

    @like(Collection.nearest)
    async def nearest(
        self, to: Any, k: int = 10, *, where: Condition | None = None, field: Field | None = None
    ) -> list[Match[T]]:
        return await self._calls.read(self.sync.nearest, to, k, where=where, field=field)

    @like(Collection.search)
    async def search(
        self,
        text: str,
        k: int = 10,
        *,
        field: Field | Sequence[Field],
        language: str | None = None,
        where: Condition | None = None,
        vector_field: Field | None = None,
        vector: Any = None,
        vector_weight: float = 0.5,
    ) -> list[Match[T]]:
        return await self.where(*([] if where is None else [where])).search(
            text,
            k,
            field=field,
            language=language,
            vector_field=vector_field,
            vector=vector,
            vector_weight=vector_weight,
        )

    @like(Collection.put)
    async def put(
        self, value: T | Mapping[str, Any], *, id: Key | None = None, expected_change_vector: str | None = None,
        batch: AsyncBatch | None = None, ttl: timedelta | float | None = None,
    ) -> str:  # fmt: skip
        into, expected = None if batch is None else batch.sync, expected_change_vector
        return await self._calls.write(
            self.sync.put, value, id=id, expected_change_vector=expected, batch=into, ttl=ttl
        )

    @like(Collection.insert)
    async def insert(
        self, value: T | Mapping[str, Any], *, id: Key | None = None, ttl: timedelta | float | None = None
    ) -> str:
        return await self._calls.write(self.sync.insert, value, id=id, ttl=ttl)

    @like(Collection.upsert)
    async def upsert(
        self, value: T | Mapping[str, Any], *, on: RuleFields, ttl: timedelta | float | None = None
    ) -> str:
        return await self._calls.write(self.sync.upsert, value, on=on, ttl=ttl)

    @like(Collection.put_many)
    async def put_many(
        self,
        values: Iterable[T | Mapping[str, Any]] | AsyncIterable[T | Mapping[str, Any]] | Table,
        *,
        id: str | None = None,
        columns: Sequence[str] | None = None,
        original: Table | None = None,
        overwrite: bool = False,
    ) -> list[str]:
        put_many = partial(self.sync.put_many, id=id, columns=columns, original=original, overwrite=overwrite)
        if type(values) is list:
            values = values.copy()  # Another task may go on filling or clearing it.
        if not isinstance(values, AsyncIterable):
            return await self._calls.run(partial(put_many, values), "long write", in_thread=True)
        from pynori.api.bulk import capture

        documents = self.sync.documents
        feed = _Feed(aiter(values), partial(capture, documents, id), runs_own_code(documents.model.kind))

        def put_all() -> list[str]:
            documents.model.prepare_to_store()  # Its requests must not block the event loop, which captures the values.
            return put_many(feed.items())

        try:
            return await self._calls.run(put_all, "fed write", in_thread=True)
        finally:
            feed.close()

    @like(Collection.update)
    async def update(
        self, id: Key, change: Callable[[T], object] | Mapping[Any, Any] | None = None, /, *,
        expected_change_vector: str | None = None, **fields: Any,
    ) -> T:  # fmt: skip
        update = partial(self.sync.update, id, change, expected_change_vector=expected_change_vector, **fields)
        return await self._calls.run(update, "write", in_thread=callable(change))

    @like(Collection.increment)
    async def increment(self, id: Key, /, **amounts: int | float | Decimal) -> T:
        return await self._calls.write(self.sync.increment, id, **amounts)

    @like(Collection.migrate)
    async def migrate(self, function: Callable[[Document], object], *, name: str | None = None) -> int:
        return await self._calls.run(partial(self.sync.migrate, function, name=name), "long write", in_thread=True)

    @like(Collection.drop)
    async def drop(self) -> int:
        return await self._calls.run(self.sync.drop, "write", in_thread=True)

    @like(Collection.rename)
    async def rename(self, name: str, *, merge: bool = False, full_ids: bool = False) -> int:
        rename = partial(self.sync.rename, name, merge=merge, full_ids=full_ids)
        return await self._calls.run(rename, "long write", in_thread=True)

    @like(Collection.duplicates)
    async def duplicates(self, on: RuleFields | Unique | None = None) -> list[Duplicates]:
        return await self._calls(partial(self.sync.duplicates, on))

    @like(Collection.attachments)
    def attachments(self, id: Key) -> AsyncAttachments:
        return AsyncAttachments(self.sync.attachments(id), self._calls)

    @like(Collection.counters)
    def counters(self, id: Key) -> AsyncCounters:
        return AsyncCounters(self.sync.counters(id), self._calls)

    @like(Collection.series)
    def series(self, id: Key, name: str) -> AsyncTimeSeries:
        return AsyncTimeSeries(self.sync.series(id, name), self._calls)

    @like(Collection.keep_revisions)
    async def keep_revisions(self, count: int | None = None, *, age: timedelta | None = None) -> None:
        await self._calls.run(partial(self.sync.keep_revisions, count, age=age), "write", in_thread=True)

    @like(Collection.set_schema)
    async def set_schema(self, schema: Mapping[str, Any] | str | type | None = None) -> None:
        await self._calls.run(partial(self.sync.set_schema, schema), "write", in_thread=True)

    @like(Collection.schema)
    async def schema(self) -> dict[str, Any] | None:
        return await self._calls(self.sync.schema)

    @like(Collection.remove_schema)
    async def remove_schema(self) -> None:
        await self._calls.run(self.sync.remove_schema, "write", in_thread=True)

    @like(Collection.check_schema)
    async def check_schema(
        self,
        schema: Mapping[str, Any] | str | type | None = None,
        *,
        errors_max: int = limits.SCHEMA_REPORT_ERRORS,
        limit: int | None = None,
        start_etag: int = 0,
    ) -> SchemaReport:
        return await self._calls(
            self.sync.check_schema, schema, errors_max=errors_max, limit=limit, start_etag=start_etag
        )

    @like(Collection.revisions)
    async def revisions(self, id: Key, *, skip: int = 0, limit: int = 100) -> list[Revision[T]]:
        return await self._calls.read(self.sync.revisions, id, skip=skip, limit=limit)

    @like(Collection.delete)
    async def delete(
        self, id: Key, *, expected_change_vector: str | None = None, batch: AsyncBatch | None = None
    ) -> bool:
        into = None if batch is None else batch.sync
        return await self._calls.write(self.sync.delete, id, expected_change_vector=expected_change_vector, batch=into)


class _Feed:
    """Turns an async iterator into a blocking one, for `put_many` in its thread.

    The thread asks the event loop for a chunk of items at a time. `close` cancels the pending request.
    """

    def __init__(self, source: AsyncIterator[Any], capture: Callable[[Any], Captured], capture_may_block: bool) -> None:
        self._source = source
        self._capture = capture
        self._capture_may_block = capture_may_block
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()  # The writes of the source are not part of `put_many`.
        self._is_closed = False
        self._stop: Callable[[], object] = bool

    def close(self) -> None:
        self._is_closed = True
        self._stop()

    def items(self) -> Iterator[Any]:
        async def next_part() -> tuple[list[Captured], Exception | None]:
            part: list[Captured] = []
            size_bytes = 0
            try:
                async for each in self._source:
                    if self._capture_may_block:
                        part.append(await asyncio.to_thread(self._capture, each))
                    else:
                        part.append(self._capture(each))
                    size_bytes += part[-1].size_bytes
                    if len(part) == limits.SCAN_DOCUMENTS_STEP or size_bytes >= limits.PUT_MANY_SIZE_BYTES:
                        break
            except Exception as error:
                return part, error
            return part, None

        while True:
            future = self._context.run(asyncio.run_coroutine_threadsafe, next_part(), self._loop)
            self._stop = future.cancel
            if self._is_closed:
                future.cancel()
                raise OperationCanceled("put_many() was cancelled")
            part, error = future.result()
            yield from part
            if error is not None:
                raise error
            if not part:
                return
