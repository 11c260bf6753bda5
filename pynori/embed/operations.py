"""Implements `Operations` for an embedded database, in the process that has its files open.

`Operations` (in `api/backend.py`) is what a backend offers apart from reading and writing documents: changes by query,
configuration, subscriptions, conflicts, the state of indexes, counters, attachments, revisions, time series and
backups. The methods call the same code as a server's handlers. Those that need the database's event loop run there
(`parts.py`).

Each method imports the modules that it needs, so that opening a database stays quick.
"""

from __future__ import annotations

import math
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

import msgspec
from pynori_core.documents import (
    Batch,
    CommandResult,
    DocumentSnapshot,
    DocumentStore,
    conflict_versions,
    conflicted_ids,
)

from pynori import limits
from pynori.api.options import Options
from pynori.documents.classes import FieldRename
from pynori.documents.query_sources import QuerySource
from pynori.embed.folder_files import PROBE
from pynori.embed.store import MEMORY
from pynori.errors import InvalidArgument, OperationFailed, PynoriError, with_our_errors
from pynori.letters import to_lower
from pynori.runtime.files.bound_folder import BoundFolder, require_own_files

if TYPE_CHECKING:
    from pynori.documents.collection_operations import Order, Progress
    from pynori.documents.kinds import ExtensionCommand
    from pynori.documents.wire import SeriesArrays
    from pynori.embed.expiry import EmbeddedExpiry
    from pynori.embed.parts import EmbeddedParts
    from pynori.embed.queries import EmbeddedQueries
    from pynori.parts.collections.part import CollectionOperations

PROBE_TEXT = "This is a test."


class OpenFiles(Protocol):
    """The members of the backend `Held` that the operations use."""

    store: DocumentStore
    expiry: EmbeddedExpiry

    @property
    def has_parts(self) -> bool: ...
    def parts(self) -> EmbeddedParts: ...
    def loaded_queries(self) -> EmbeddedQueries: ...
    def snapshot(self) -> DocumentSnapshot: ...
    def execute(self, batch: Batch) -> list[CommandResult]: ...
    def after_transactions(self, batch: Batch, write: Callable[[], list[CommandResult]]) -> list[CommandResult]: ...
    def back_up(self, order: bytes) -> str: ...


class _Unwatched:
    """Stands in for the operation of a patch or delete by query, which nobody watches in an embedded database."""

    progress: dict[str, Any] | None = None

    def check_killed(self) -> None:
        """Do nothing: only closing the database ends the operation."""


class HeldOperations:
    """The operations on an open store. `folder` is None for a database in memory."""

    def __init__(self, held: OpenFiles, folder: BoundFolder | None, options: Options) -> None:
        self._held = held
        self._folder = folder
        self._options = options
        self._probing = threading.Lock()
        self._is_probed = folder is None

    @with_our_errors
    def _settled_parts(self) -> EmbeddedParts:
        """Return the parts once the expired documents are deleted. All work on their loop begins with this."""
        parts = self._held.parts()
        self._held.expiry.settle()
        return parts

    @with_our_errors
    def change_matching(self, query: bytes, patches: bool) -> int:
        from pynori.queries import by_query
        from pynori.queries.request import from_body
        from pynori.queries.threads import QueryThreads

        queries, parts = self._held.loaded_queries(), self._settled_parts()
        request = replace(from_body(msgspec.json.decode(query), query), patches=patches)

        async def change() -> int:
            with closing(QueryThreads()) as threads:
                work = by_query.work_for(parts.database, request, threads, details=False)
                planned = await queries.plan(request)
                options = by_query.ByQueryOptions()
                result = await by_query.run(planned, threads, work, options, _Unwatched(), parts.clock)
                return int(result["Total"] - result.get("Skipped", 0))

        return parts.on_loop(change)

    def query_sources(self, query: bytes) -> list[QuerySource]:
        return [self._held.loaded_queries().source_of(query)]

    def begin_collection_operation(self, order: Order | dict[str, Any]) -> Progress:
        from pynori.documents.collection_operations import read_order

        part = self.start_collection_operations()
        return self._settled_parts().on_loop(lambda: part.begin(read_order(order), is_by_admin=True))

    def collection_progress(self, id: str) -> Progress:
        part = self.start_collection_operations()
        return self._settled_parts().on_loop(lambda: part.progress(id))

    def unfinished_collection_orders(self) -> list[Order]:
        from pynori.documents.collection_operations import FIELD, unfinished_orders

        return unfinished_orders({FIELD: self.configuration(FIELD)})

    def check_field_rename(self, rename: FieldRename | dict[str, Any]) -> None:
        part = self.start_collection_operations()

        async def check() -> None:
            part.check_field_rename(msgspec.convert(rename, FieldRename))

        self._held.parts().on_loop(check)

    def start_collection_operations(self) -> CollectionOperations:
        """Return the part that runs renames and drops. It resumes the unfinished ones when it starts."""
        from pynori.embed.collection_operations import part_of

        indexes, parts = self._held.loaded_queries().indexes, self._settled_parts()

        async def start() -> CollectionOperations:
            return part_of(parts, indexes)

        return parts.on_loop(start)

    def configuration(self, field: str) -> dict[str, Any] | None:
        return self._held.parts().configuration(field) if self._held.has_parts else None

    def configure(self, field: str, value: dict[str, Any]) -> None:
        self._held.parts().configure(field, value)

    @with_our_errors
    def validate_schema(self, order: dict[str, Any]) -> dict[str, Any]:
        from pynori.documents.schema_report import SchemaScan

        parts = self._settled_parts()
        scan = SchemaScan(parts.database, order)

        async def run() -> dict[str, Any]:
            await scan.check_schema()
            async for _ in scan.steps():
                pass
            return scan.result()

        return parts.on_loop(run)

    @with_our_errors
    def _extend(self, command: ExtensionCommand, batch: Batch | None = None) -> CommandResult:
        """Write a command for a counter, an attachment or a time series, after those of `batch`. Return its result."""
        if batch is None:
            batch = Batch()
        self._held.expiry.settle()
        command.add(batch)
        return self._held.after_transactions(batch, lambda: self._held.execute(batch))[-1]

    # ---- subscriptions

    def subscriptions(self, name: str) -> list[dict[str, Any]]:
        parts = self._settled_parts()
        return parts.on_loop(lambda: parts.workers().statuses(name))

    def change_subscription(self, action: str, options: dict[str, Any]) -> None:
        parts = self._settled_parts()
        parts.on_loop(lambda: parts.workers().change(action, options))

    # ---- conflicts, which an imported dump or a server's folder may have

    @with_our_errors
    def conflicted_ids(self, skip: int, limit: int) -> list[str]:
        return conflicted_ids(self._held.store, "", min(skip + limit, sys.maxsize))[skip:] if limit else []

    @with_our_errors
    def conflict_versions(self, id: str) -> list[tuple[bytes | None, str, str, str]]:
        return [
            (version.json, version.change_vector, version.last_modified, version.collection)
            for version in conflict_versions(self._held.store, id)
        ]

    # ---- indexes

    def index_state(self, name: str) -> dict[str, Any]:
        from pynori.indexes import statistics

        indexes, parts = self._held.loaded_queries().indexes, self._settled_parts()

        async def read() -> dict[str, Any]:
            index = indexes.find(name)
            state = statistics.full(index, parts.database) | statistics.errors(index)
            return state | {"Failure": index.failure or index.batch_failure}

        return parts.on_loop(read)

    def reset_index(self, name: str) -> None:
        indexes = self._held.loaded_queries().indexes
        self._settled_parts().on_loop(lambda: indexes.reset(name))

    def check_model(self) -> None:
        """Rebuild the indexes that embed text if `embed` is a different model from the one that built them.

        A model is recognised by its vector for PROBE_TEXT, which is stored in the folder.
        """
        from pynori.security.sealed_files import read_file, replace_file

        with self._probing:
            if self._is_probed or self._folder is None or self._options.embed is None:
                return
            try:
                vector = [float(number) for number in next(iter(self._options.embed([PROBE_TEXT])))]
            except Exception:  # The query that needs the model will report the error.
                return
            key = self._options.database_key
            stored_vector = None
            with suppress(OSError, PynoriError, msgspec.DecodeError), closing(self._folder.copy()) as folder:
                stored_vector = msgspec.json.decode(read_file(folder.path / PROBE, key), type=list[float])
            if stored_vector is None or not _is_alike(stored_vector, vector):
                if stored_vector is not None:
                    self._reset_embedding_indexes()
                if not self._options.read_only:
                    with suppress(OSError), closing(self._folder.copy()) as folder:
                        require_own_files(self._folder.path)
                        replace_file(folder.path / PROBE, msgspec.json.encode(vector), key)
            self._is_probed = True

    def _reset_embedding_indexes(self) -> None:
        """Rebuild each index whose definition has a word that suggests that it embeds text."""
        for definition in self._held.loaded_queries().definitions():
            if any(word in to_lower(str(definition)) for word in ("embedding.text", "createvector", "'text'")):
                self.reset_index(definition["Name"])

    # ---- counters

    @with_our_errors
    def counters(self, id: str) -> dict[str, int]:
        from pynori.documents.counters import counters_of

        with closing(self._held.snapshot()) as snapshot:
            return {counter.name: counter.value for counter in counters_of(snapshot, id)}

    def add_to_counter(self, id: str, name: str, delta: int, batch: Batch | None = None) -> int:
        """Add to a counter and return its new value. The commands in `batch` are written in the same transaction."""
        from pynori.documents.counters import CounterAction, answered_counters, counter_command

        counter = next(
            answered_counters(self._extend(counter_command(id, [(CounterAction.INCREMENT, name, delta)]), batch))
        )
        assert counter is not None
        return counter.value

    def delete_counter(self, id: str, name: str) -> None:
        from pynori.documents.counters import CounterAction, counter_command

        self._extend(counter_command(id, [(CounterAction.DELETE, name, 0)]))

    # ---- attachments

    @with_our_errors
    def put_attachment(self, id: str, name: str, content_type: str, source: Callable[[], Iterator[bytes]]) -> None:
        from pynori.documents.attachments import check_texts, put_attachment
        from pynori.documents.uploads import Uploads

        check_texts(id, name, content_type)
        parts = self._settled_parts()
        uploads = Uploads(parts.database.contents)

        async def store() -> None:
            with closing(uploads):
                command = put_attachment(id, name, content_type, await uploads.finish())
                await uploads.store()
                await parts.database.extend(command)

        try:
            for piece in source():
                parts.on_loop(lambda piece=piece: uploads.write(piece))  # type: ignore[misc]
            self._held.expiry.settle()
        except BaseException:
            uploads.close()
            raise
        parts.on_loop(store)

    @with_our_errors
    def read_attachment(self, id: str, name: str, start: int, end: int) -> tuple[str, bytes]:
        from pynori.documents.attachments import find_attachment
        from pynori.documents.contents import CHUNK_SIZE_BYTES, read_chunk

        with closing(self._held.snapshot()) as snapshot:
            if (attachment := find_attachment(snapshot, id, name)) is None:
                return "", b""
            numbers = range(start // CHUNK_SIZE_BYTES, min(-(-end // CHUNK_SIZE_BYTES), attachment.content.chunk_count))
            data = b"".join(read_chunk(snapshot, attachment.content, number) for number in numbers)
        return attachment.content.hash, data[start % CHUNK_SIZE_BYTES :][: end - start]

    def delete_attachment(self, id: str, name: str) -> None:
        from pynori.documents.attachments import delete_attachment

        self._settled_parts()  # start the background parts, which delete contents that no attachment refers to
        self._extend(delete_attachment(id, name))

    # ---- revisions and time series

    @with_our_errors
    def revisions(self, id: str, skip: int, limit: int) -> list[bytes]:
        from pynori.documents.revisions import history, json_of

        with closing(self._held.snapshot()) as snapshot:
            return [json_of(snapshot, head) for head in islice(history(snapshot, id, skip), limit)]

    def append_series(self, id: str, name: str, times: bytes, values: bytes, tag: str | None) -> None:
        from pynori.documents.series.arrays import append_command

        self._extend(append_command(id, name, times, values, tag))

    @with_our_errors
    def read_series(self, id: str, name: str, low: int, high: int) -> SeriesArrays:
        from pynori.documents.series.arrays import read_arrays

        with closing(self._held.snapshot()) as snapshot:
            return read_arrays(snapshot, id, name, low, high)

    def delete_series(self, id: str, name: str, low: int, high: int) -> None:
        from pynori.documents.series.commands import SeriesChange

        self._extend(SeriesChange(id, name).delete(low, high).command())

    # ---- backups

    def back_up_to(self, folder: str, incremental: bool) -> str:
        from pynori.backup.order import BackupOrder

        if self._folder is None:
            raise OperationFailed(f"backup() needs a database in a folder or on a server, got {MEMORY}")
        return self._held.back_up(msgspec.json.encode(BackupOrder(folder, incremental)))


def _is_alike(first: list[float], second: list[float]) -> bool:
    """Return whether two vectors are equal, or have a cosine similarity above EMBEDDING_PROBE_SIMILARITY."""
    if first == second or len(first) != len(second):
        return first == second
    product = sum(one * other for one, other in zip(first, second, strict=True))
    return product > limits.EMBEDDING_PROBE_SIMILARITY * math.hypot(*first) * math.hypot(*second)


def restore_in_folder(backups: str, target: str, options: Options, allow_partial: bool) -> None:
    """Restore the newest backup in `backups` to the new folder `target`. `pynori.restore` describes the arguments."""
    from pynori.backup.chains import restore_points
    from pynori.backup.destinations import destination_at
    from pynori.backup.order import RestoreOrder
    from pynori.documents.restore_points import choose_named
    from pynori.embed.restores import restore_folder

    if "://" in target:
        raise InvalidArgument(f"the target must be a folder or an http(s) URL, got '{target}'")
    point = choose_named(lambda folder: restore_points(destination_at(folder)), backups)
    order = RestoreOrder(
        destination_at(point.location), point.file_name, options.database_key, allow_partial=allow_partial
    )
    restore_folder(order, Path(target).expanduser())
