"""The participant's side of a batch over several shards: it prepares a part, and later applies or drops it.

A prepared part is an *intent*. Its documents are locked, a trial has shown that the writer accepts it, and it is stored
in a note, so it can be applied whatever happens next. An intent that its coordinator does not end soon is *in doubt*,
and the participant asks for the decision. DESIGN.md has the reasons, and PROTOCOL.md the calls and the notes.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, closing, suppress
from typing import Final

import msgspec
from pynori_core.documents import Batch, CommandResult

from pynori import limits
from pynori.documents.contents import Content
from pynori.documents.database import Database
from pynori.documents.kinds import Kind, note_command
from pynori.documents.uploads import Uploads
from pynori.errors import (
    BadRequest,
    Conflict,
    Corrupt,
    InvalidArgument,
    OperationFailed,
    PartLocked,
    PynoriError,
    ShardMoved,
    Unavailable,
    with_our_errors,
)
from pynori.orchestrator.locks import Lock, Locks
from pynori.orchestrator.parts import Part, records_of
from pynori.orchestrator.shards import Instance, Shards
from pynori.runtime import log
from pynori.runtime.cache import LruCache
from pynori.runtime.problems import Problem
from pynori.runtime.scheduling import gil

NOTES: Final = "sharding/intents"  # the id of the notes; each is named by its transaction
FORMAT_VERSION: Final = 1
COMMITTED, ABORTED, PENDING = "committed", "aborted", "pending"
DOUBT_S: Final = 1.0  # the age at which an intent asks for its decision
PROBLEM_S: Final = 5.0  # the age at which it is reported
RESULTS_KEPT: Final = 64  # of intents that were applied before their coordinator asked for it


class StoredIntent(msgspec.Struct, array_like=True, frozen=True):
    """The body of an intent's note."""

    version: int
    coordinator: Instance
    part: Part


class _Intent:
    def __init__(self, stored: StoredIntent, lock: Lock) -> None:
        self.stored = stored
        self.lock = lock
        self.since = asyncio.get_running_loop().time()
        self.turn = asyncio.Lock()  # held by whoever prepares, applies or drops it
        self.holds = ExitStack()  # on the contents of its attachments
        self.failure = ""  # why it is still there


class Intents:
    """The intents of one instance. Belongs to its event loop."""

    def __init__(self, database: Database, locks: Locks, shards: Shards) -> None:
        self._database = database
        self._locks = locks
        self._shards = shards
        self._loop = asyncio.get_running_loop()
        self._intents: dict[bytes, _Intent] = {}  # by the id of the transaction
        self._results = LruCache[bytes, list[bytes]](RESULTS_KEPT)
        self._load()

    def __len__(self) -> int:
        return len(self._intents)

    @with_our_errors
    def _load(self) -> None:
        """Lock the documents of the intents that the last run has left."""
        with closing(self._database.snapshot()) as snapshot:
            notes = snapshot.extensions(Kind.NOTE, NOTES)
        for note in notes:
            try:
                stored = msgspec.msgpack.decode(note.body, type=StoredIntent)
            except msgspec.DecodeError as error:
                raise Corrupt(f"a prepared part of a batch cannot be read: {error}") from None
            if stored.version != FORMAT_VERSION:
                raise Corrupt(f"a prepared part of a batch has the unknown format {stored.version}")
            self._add(note.name, stored, self.lock_for(stored.part, stored.part.batch(), stored.coordinator))

    def lock_for(self, part: Part, batch: Batch, coordinator: Instance) -> Lock:
        return Lock(batch, coordinator.node, part.source_keys())

    def _add(self, id: bytes, stored: StoredIntent, lock: Lock) -> _Intent:
        self._locks.take(lock)
        self._intents[id] = intent = _Intent(stored, lock)
        intent.holds.enter_context(self._database.contents.held(stored.part.contents()))
        return intent

    def _remove(self, id: bytes) -> None:
        intent = self._intents.pop(id)
        intent.holds.close()
        self._locks.release(intent.lock)

    # ---- the coordinator's calls

    async def prepare(self, id: bytes, coordinator: Instance, part: Part, batch: Batch, lock: Lock) -> None:
        """Make an intent of a part, which `batch` has too. Raises PartLocked, or why the writer refuses the part."""
        if self._locks.blocker_of(lock) is not None:
            raise PartLocked("another batch over several shards has locked a document")
        intent = self._add(id, StoredIntent(FORMAT_VERSION, coordinator, part), lock)
        async with intent.turn:
            try:
                await copy_contents(self._database, self._shards, coordinator, part.contents())
                await self._try_and_store(id, intent.stored, batch)
            except PynoriError as error:
                with suppress(PynoriError):  # it then stays, until it learns that it was aborted
                    await self._drop(id)
                if isinstance(error, Unavailable):  # the coordinator must not try another instance under this id
                    raise ShardMoved(error.message) from error
                raise

    async def _try_and_store(self, id: bytes, stored: StoredIntent, trial: Batch) -> None:
        """Have the writer execute a part and roll it back, and store the intent. The two share one commit."""
        is_large = trial.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX
        note = await gil.run(is_large, lambda: _note(Batch(), id, msgspec.msgpack.encode(stored)))
        tried = asyncio.ensure_future(self._try(trial))
        await asyncio.sleep(0)
        try:
            await self._database.submit_here(note)
        finally:
            await tried

    async def _try(self, trial: Batch) -> None:
        """Raise what the writer would raise for a batch. A last command that it always refuses makes it roll back."""
        trial.extend(Kind.NOTE, NOTES, b"", grows=False)
        last_position = len(trial) - 1
        try:
            await self._database.submit_here(trial)
        except InvalidArgument as error:
            if getattr(error.__cause__, "command_index", None) != last_position:
                raise

    async def apply(self, id: bytes) -> list[bytes] | None:
        """Write an intent whose batch is committed, and return its results. None: it was written long ago."""
        intent = self._intents.get(id)
        if intent is None:
            return self._results.get(id)
        async with intent.turn:
            if id not in self._intents:
                return self._results.get(id)
            records = records_of(await self._write(id, intent.stored.part))
            self._remove(id)
        return records

    async def _write(self, id: bytes, part: Part) -> list[CommandResult]:
        is_large = len(part.commands) > limits.GIL_STEP_ITEMS
        batch = await gil.run(is_large, lambda: _note(part.batch(may_be_refused=False), id, b""))
        return (await self._database.submit_here(batch))[:-1]

    async def abort(self, id: bytes) -> None:
        if (intent := self._intents.get(id)) is not None:
            async with intent.turn:
                if id in self._intents:
                    await self._drop(id)

    async def _drop(self, id: bytes) -> None:
        """Erase an intent. Its locks go at once, because the writer takes later writes after the erasure."""
        erased = self._database.submit_here(_note(Batch(), id, b""))
        self._remove(id)
        await erased

    # ---- intents in doubt

    async def resolve_old(self) -> None:
        """Ask for the decisions about the intents that are in doubt, and carry them out."""
        now = self._loop.time()
        old = [(id, intent) for id, intent in self._intents.items() if now - intent.since > DOUBT_S]
        await asyncio.gather(*(self._resolve(id, intent) for id, intent in old if not intent.turn.locked()))

    async def _resolve(self, id: bytes, intent: _Intent) -> None:
        try:
            decision = await self._decision(id, intent.stored.coordinator)
            if decision == ABORTED:
                await self.abort(id)
            elif decision == COMMITTED:
                await self._apply_late(id, intent)
        except PynoriError as error:
            intent.failure = error.message

    async def _apply_late(self, id: bytes, intent: _Intent) -> None:
        try:
            records = await self.apply(id)
        except (BadRequest, Conflict, OperationFailed) as error:
            # The locks rule this out, unless the instance's files were replaced. Holding them for ever would not help.
            ids = ", ".join(dict.fromkeys(command[1] for command in intent.stored.part.commands[:20]))
            log.error("sharding", f"a committed part for {ids} cannot be applied: {error}", db=self._database.name)
            await self.abort(id)
        else:
            if records is not None:
                self._results.put(id, records)

    async def _decision(self, id: bytes, coordinator: Instance) -> str:
        """Ask the coordinator. If that fails, another instance of its shard may have the receipt of its commit."""
        network = self._shards.network
        try:
            return str(await network.send(coordinator, "decision", (id,)))
        except PynoriError as error:
            failure = error
        is_gone = await network.is_gone(coordinator)
        group = self._shards.map.group(coordinator.name)
        siblings = group.members if group is not None and group.group_id == coordinator.group_id else ()
        for node in siblings:
            try:
                if node != coordinator.node and await network.send(coordinator._replace(node=node), "receipt", (id,)):
                    return COMMITTED
            except PynoriError:
                is_gone = False
        if is_gone:
            return ABORTED
        raise failure

    def problems(self) -> list[Problem]:
        now = self._loop.time()
        stuck = [intent for intent in self._intents.values() if now - intent.since > PROBLEM_S and intent.failure]
        if not stuck:
            return []
        nodes = ", ".join(sorted({intent.stored.coordinator.node for intent in stuck}))
        count = sum(len(intent.lock.keys) for intent in stuck)
        text = f"{count} documents are locked by batches that wait for the decision of node {nodes}: {stuck[0].failure}"
        return [Problem("shard-locks", text, "Start that node. If it is lost, remove it from the cluster.")]


@with_our_errors
def _note(batch: Batch, id: bytes, body: bytes) -> Batch:
    """Add the command that writes an intent's note, or erases it if there is no body."""
    note_command(NOTES, id, body).add(batch)
    return batch


async def copy_contents(database: Database, shards: Shards, source: Instance, contents: list[Content]) -> None:
    """Store those of some held contents that the database lacks. `source` has received them from the client."""
    missing = await database.contents.missing(contents) if contents else ()
    for content in missing:
        with closing(Uploads(database.contents, inline_bytes_max=0)) as uploads:
            for number in range(content.chunk_count):
                await uploads.write(await shards.network.send(source, "chunk", (*content, number)))
            if (await uploads.finish()).content != content:
                raise Corrupt(f"the bytes of the content {content.hash} do not match its hash")
            await uploads.store()
