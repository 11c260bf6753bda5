"""Creates, opens, reopens, closes and removes the storage (the *environment*) of each index of a database.

Blocking work runs in a thread. If an index's files cannot be opened or its definition does not compile, an Index is
still returned. It is *faulty*, and reports the reason.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from pynori_core.base import Busy, CorruptError, EngineError

from pynori import limits
from pynori.errors import PynoriError, from_engine
from pynori.indexes.feeders import content_of, has_output, make_feeder
from pynori.indexes.folders import REFERENCES, IndexFolders, Owner, folder_name
from pynori.indexes.index import Index
from pynori.indexes.output import OutputPermit
from pynori.indexes.progress import IndexProgress
from pynori.indexes.read_only import ReadOnlyFolders
from pynori.indexes.references import References
from pynori.indexes.runs import begin_run, knows_run, present_run
from pynori.indexes.tables import Definition, UnreadableDefinition
from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.files.bound_folder import with_real_paths
from pynori.runtime.reporting import log
from pynori.runtime.time.clock import Clock, wire_time
from pynori.upgrade.indexes import is_outdated

if TYPE_CHECKING:
    from pynori_core.index import IndexStore

    from pynori.documents.database import Database


class Environment(NamedTuple):
    """The storage of one index, as it was found on disk.

    store: the open store, or the reason why it cannot be opened.
    path: its folder, or None once that has been put aside.
    """

    owner: Owner
    store: IndexStore | str
    path: Path | None


def choose_environments(
    definition: Definition, environments: list[Environment]
) -> tuple[Environment | None, Environment | None]:
    """Choose among the environments on disk that have an index's name.

    Return the one that matches the current definition, and an older one that can serve queries until the first has
    caught up. Either may be None.
    """
    content = content_of(definition)

    def fits(environment: Environment) -> bool:
        return environment.owner.definition == content and not is_outdated(environment.owner)

    # If several have the same content, the earlier ones were about to be removed.
    newest_first = sorted(environments, key=lambda environment: environment.owner.created, reverse=True)
    matching = next(filter(fits, newest_first), None)
    readable = [environment for environment in newest_first if not isinstance(environment.store, str)]
    if has_output(definition) and matching in readable[1:]:
        return None, matching  # a later one has taken over its output collection
    return matching, next((environment for environment in readable if not fits(environment)), None)


class IndexOpener:
    """Opens and makes the indexes of one database."""

    def __init__(self, database: Database, directory: Path | None, clock: Clock) -> None:
        self._database = database
        kind = ReadOnlyFolders if database.options.read_only else IndexFolders
        self._folders = kind(directory, database.id, database.options.key)
        self._clock = clock

    async def existing(self, wanted: Mapping[str, Definition], begins_run: bool) -> list[Environment]:
        """Open the environments of the wanted indexes, and remove all others. One that fails comes with a reason."""
        environments: list[Environment] = await _in_thread(functools.partial(self._existing, wanted))
        if begins_run and not self._folders.is_read_only:
            with contextlib.suppress(PynoriError):  # A database that cannot be written must still be queried.
                await begin_run(self._database)
                await _in_thread(functools.partial(self._join_run, environments))
        return environments

    def _join_run(self, environments: list[Environment]) -> None:
        for owner, store, _ in environments:
            if not isinstance(store, str):
                with contextlib.suppress(EngineError):  # The index fails in the same way when it is used.
                    self._folders.join_run(store, owner, present_run(self._database))

    def _existing(self, wanted: Mapping[str, Definition]) -> list[Environment]:
        try:
            self._folders.sweep()
            paths = list(self._folders.entries())
        except OSError as error:
            # Each index tries to make its folder next, and is faulty if it cannot.
            log.error("indexes", f"the folder of the indexes cannot be read: {error}", db=self._database.name)
            return []
        environments: list[Environment] = []
        for path in paths:
            try:
                store, owner = self._folders.open(path)
            except (EngineError, OSError) as error:
                definition = next((candidate for candidate in wanted.values() if _is_folder_of(path, candidate)), None)
                is_aside = isinstance(error, CorruptError) or definition is None
                if is_aside:
                    with self._staying_on_failure(path):
                        self._folders.put_aside(path, error)
                if definition is not None:
                    owner = Owner(self._database.id, definition.name, content_of(definition), "")
                    # Forget the path of a folder that was renamed, because the next index may be given that path.
                    why = with_real_paths(f"{type(error).__name__}: {path}/{error}")
                    environments.append(Environment(owner, why, None if is_aside else path))
                continue
            is_of_these_files = owner.database_id == self._database.id and knows_run(self._database, owner.run)
            if not is_of_these_files or to_lower(owner.name) not in wanted or self._is_ahead(store):
                store.close()
                with self._staying_on_failure(path):
                    self._folders.remove(path)
                continue
            environments.append(Environment(owner, store, path))
        return environments

    def _is_ahead(self, store: IndexStore) -> bool:
        """Return whether an index has changes that the database lacks, as when its folder was put back."""
        with contextlib.suppress(EngineError, ValueError), store.read() as snapshot:
            positions = IndexProgress.read(snapshot).collections.values()
            return any(
                max(position.document_etag, position.tombstone_etag) > self._database.last_etag
                for position in positions
            )
        return False  # opening the index reports the damage

    @contextlib.contextmanager
    def _staying_on_failure(self, path: Path | None) -> Iterator[None]:
        """Log and ignore a failure to move or remove an unused folder."""
        try:
            yield
        except OSError as error:
            log.error("indexes", f"the folder {path} is unused but cannot be removed: {error}", db=self._database.name)

    async def discard(self, found: Environment) -> None:
        """Remove an environment that no index uses."""
        assert not isinstance(found.store, str)
        await _in_thread(found.store.close)
        with self._staying_on_failure(found.path):
            await _in_thread(functools.partial(self._folders.remove, found.path))

    async def open(self, definition: Definition, found: Environment) -> Index:
        """Open an index on an environment. If that cannot be used, the index is faulty."""
        owner, store, path = found
        if isinstance(store, str):
            index = Index(definition, self._database, self._clock, owner.created, path=path, broken=store)
            index.is_damaged = path is None
            return index
        opened: Index = await _in_thread(functools.partial(self._assemble, definition, store, path, owner.created))
        if not isinstance(self._folders, ReadOnlyFolders) or path is None:
            return opened
        if opened.has_work() or self._database.expiry.is_possible():
            await self.close(opened)
            copy = await _in_thread(functools.partial(self._folders.open_copy, path))
            opened = await _in_thread(functools.partial(self._assemble, definition, copy, path, owner.created))
        return opened

    async def make(self, definition: Definition) -> Index:
        """Create an index with a new, empty environment."""
        index: Index = await _in_thread(functools.partial(self._make, definition))
        return index

    def _make(self, definition: Definition) -> Index:
        created = wire_time(self._clock.now())
        if isinstance(definition, UnreadableDefinition):
            return Index(definition, self._database, self._clock, created, broken=definition.maps[0])
        try:
            run = present_run(self._database)
            store, path = self._folders.make(definition.name, content_of(definition), created, run)
        except (EngineError, OSError) as error:
            return Index(
                definition,
                self._database,
                self._clock,
                created,
                broken=with_real_paths(f"{type(error).__name__}: {error}"),
            )
        return self._assemble(definition, store, path, created)

    def _assemble(self, definition: Definition, store: IndexStore, path: Path | None, created: str) -> Index:
        """Compile the definition and build the Index on an open store. If that fails, return a faulty one."""
        references = None
        output_permit = OutputPermit()
        try:
            feeder = make_feeder(definition, self._database, output_permit)
            if feeder.loaded_collections or feeder.reads_values:
                references = References(self._folders.make_beside(path, REFERENCES))
                feeder.references = references
            return Index(
                definition, self._database, self._clock, created, store=store, path=path, feeder=feeder,
                references=references, output_permit=output_permit,
            )  # fmt: skip
        except Exception as error:  # However one definition breaks the compiler, the other indexes must open.
            if references is not None:
                references.close()
            store.close()
            return Index(definition, self._database, self._clock, created, path=path, broken=str(error))

    async def takes_writes(self, path: Path) -> bool:
        """Return whether the disk of an environment has room for a test file at present."""
        takes: bool = await _in_thread(functools.partial(self._folders.takes_writes, path))
        return takes

    async def open_again(self, index: Index, path: Path) -> Index | None:
        """Reopen the files of a closed index, and return a new Index. Return None if they cannot be opened yet."""
        store = await _in_thread(functools.partial(self._open_again, path))
        if store is None:
            return None
        owner = Owner(self._database.id, "", {}, index.created)
        return await self.open(index.definition, Environment(owner, store, path))

    def _open_again(self, path: Path) -> IndexStore | str | None:
        try:
            return self._folders.open(path)[0]
        except CorruptError as error:
            return with_real_paths(f"{type(error).__name__}: {path}/{error}")
        except (EngineError, OSError) as error:
            log.error("indexes", f"the index in {path} cannot be opened: {error}", db=self._database.name)
            return None

    async def while_checkpointed(self, index: Index, call: Callable[[], object]) -> None:
        """Checkpoint a stopped index, and then run `call` in a thread. Raises: EngineError."""
        for store in (index.store, index.references):
            if store is not None:
                await asyncio.to_thread(store.checkpoint)
        await asyncio.to_thread(call)

    async def close(self, index: Index) -> None:
        """Close the files of an index, once its last reader has gone."""
        for store in (index.store, index.references):
            while store is not None:
                try:
                    await _in_thread(store.close)
                    break
                except Busy:
                    # A query still has a snapshot open. Wait, since later reads go to the successor.
                    await asyncio.sleep(limits.INDEX_CLOSE_POLL_MS / 1_000)
                except PynoriError as error:
                    # The index can be rebuilt, and its database must be closed all the same.
                    log.error("indexes", f"closing index {index.name} failed: {error}", db=self._database.name)
                    break

    async def remove(self, index: Index) -> None:
        """Close an index and remove its files. Damaged files are kept aside, for people to look at."""
        await self.close(index)
        if index.is_damaged and index.path is not None and filesystem.exists(index.path):
            await _in_thread(functools.partial(self._folders.put_aside, index.path, index.broken))
        await _in_thread(functools.partial(self._folders.remove, index.path))


def _is_folder_of(path: Path, definition: Definition) -> bool:
    return path.name.startswith(folder_name(definition.name, content_of(definition)) + ".")


async def _in_thread(call: Any) -> Any:
    try:
        return await asyncio.get_running_loop().run_in_executor(None, call)
    except Busy:
        raise
    except EngineError as error:
        raise from_engine(error) from error
