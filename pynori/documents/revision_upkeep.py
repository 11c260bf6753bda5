"""Operations on many revisions: reverting documents, enforcing the retention rules, and deleting revisions.

The long ones work in steps, so that other writes can run in between. Each step is planned in a thread, on one snapshot,
and then written. A *head* is a revision without its JSON. The *bin* holds the histories of deleted documents.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial

import msgspec
from pynori_core.bulk import wire_ticks_of
from pynori_core.documents import Batch, DocumentSnapshot, StreamItem, key_of

from pynori import limits
from pynori.documents.attachments import delete_attachment, listed_attachments, put_attachment
from pynori.documents.counters import Counter, CounterAction, counter_command
from pynori.documents.database import Database
from pynori.documents.flagged_revisions import is_in_bin
from pynori.documents.handovers import Handovers
from pynori.documents.kinds import ExtensionCommand, Flag, Kind
from pynori.documents.renamed_revisions import collection_for_revert, present_collection
from pynori.documents.revisions import (
    NO_LIMIT,
    RevisionRules,
    changed_count,
    delete_revisions,
    enforce_rules,
    force_revision,
    history,
    is_deletion,
    json_of,
    members_of,
    moment_ticks,
    revised_ids,
    ticks_of,
)
from pynori.documents.uploads import Upload
from pynori.errors import (
    ConcurrencyError,
    Conflict,
    DuplicateValue,
    HiddenValue,
    LimitExceeded,
    OperationFailed,
    PreconditionFailed,
    SchemaViolation,
    with_our_errors,
)

# In a revision's metadata, the time at which a dump brought it into a database that had a history of its own.
IMPORTED_AT = "@imported-at"


@dataclass(slots=True)
class Tally:
    """What an operation has done so far."""

    documents: int = 0
    revisions: int = 0
    changed: int = 0  # documents that were reverted, or revisions that were removed
    warnings: dict[str, str] = field(default_factory=dict)  # by id

    def warn(self, id: str, text: str) -> None:
        if len(self.warnings) < limits.REVERT_WARNINGS_MAX:
            self.warnings[id] = text
        else:
            self.warnings[""] = "More documents were left unchanged than this list can hold (REVERT_WARNINGS_MAX)."


async def _read[Found](database: Database, read: Callable[[DocumentSnapshot], Found]) -> Found:
    """Run a function on a new snapshot, in a thread."""
    with closing(database.snapshot()) as snapshot:
        return await asyncio.to_thread(with_our_errors(read), snapshot)


async def _newest_heads(
    database: Database, collections: Collection[str], tally: Tally
) -> AsyncIterator[list[StreamItem]]:
    """Yield, in batches, the newest revision of each document in the collections, or in all if none is given."""
    keys = set(map(key_of, collections))
    after = ""

    def step(snapshot: DocumentSnapshot) -> list[StreamItem] | None:
        nonlocal after
        if not (ids := revised_ids(snapshot, after)):
            return None
        after = ids[-1]
        heads = [next(history(snapshot, id)) for id in ids]
        heads = [head for head in heads if not keys or key_of(present_collection(snapshot, head)) in keys]
        tally.documents += len(heads)
        tally.revisions += sum(snapshot.extension_count(Kind.REVISION, head.id) for head in heads)
        return heads

    while (heads := await _read(database, step)) is not None:
        yield heads


async def _removed(database: Database, command: ExtensionCommand) -> int:
    """Run a command that removes revisions, and return how many it has removed."""
    return changed_count((await database.extend(command))[0])


# ---------------------------------------------------------------- removing


async def enforce(
    database: Database, collections: Collection[str], forced_too: bool, tally: Tally
) -> AsyncIterator[None]:
    """Remove all revisions that the rules do not keep. Yields after each step."""
    async for heads in _newest_heads(database, collections, tally):
        while heads:
            counts = await asyncio.gather(*(_removed(database, enforce_rules(head.id, forced_too)) for head in heads))
            tally.changed += sum(counts)
            # A document that has lost a full step of revisions may have more to lose.
            heads = [head for head, count in zip(heads, counts, strict=True) if count == limits.REVISIONS_STEP]
            yield


async def delete_chosen(database: Database, id: str, is_chosen: Callable[[StreamItem], bool], spared: int = 0) -> int:
    """Delete the revisions of a document for which `is_chosen` is true, oldest first, and return their number.

    A revision with one of the flags in `spared` is kept. So are the revisions that record a later deletion of the
    document, so that the bin still lists it.
    """
    total, next_name = 0, b""

    def step(snapshot: DocumentSnapshot) -> list[StreamItem]:
        return snapshot.extensions(Kind.REVISION, id, first=next_name, count=limits.REVISIONS_STEP, bodies=False)

    while heads := await _read(database, step):
        chosen = []
        for head in filter(is_chosen, heads):
            if head.item_flags & spared:
                spared |= Flag.DELETE_REVISION
            else:
                chosen.append(head)
        if chosen:
            total += await _removed(database, delete_revisions(id, chosen))
        next_name = heads[-1].name + b"\0"
    return total


async def empty_bin(database: Database, before: int) -> None:
    """Delete the history of each document that was deleted before a moment, in ticks."""

    def in_bin(heads: list[StreamItem], snapshot: DocumentSnapshot) -> list[StreamItem]:
        return [head for head in heads if ticks_of(head) < before and is_in_bin(snapshot, head)]

    async for heads in _newest_heads(database, (), Tally()):
        gone = await _read(database, partial(in_bin, heads))
        await asyncio.gather(*(delete_chosen(database, head.id, lambda each: ticks_of(each) < before) for head in gone))


# ---------------------------------------------------------------- reverting


async def revert_documents(
    database: Database,
    change_vectors: Mapping[str, str],
    expected: Mapping[str, str] | None = None,
    keeps_current: bool = False,
) -> None:
    """Give each id the content of one of its revisions, in one transaction. Raises: OperationFailed, Conflict.

    expected: the change vectors that documents must have now, or "" for one that must not exist.
    keeps_current: each document is first kept as a revision, unless it is one.
    """
    await write_revert(database, partial(plan_revert, database, change_vectors, expected, keeps_current))


async def plan_revert(
    database: Database, change_vectors: Mapping[str, str], expected: Mapping[str, str] | None, keeps_current: bool
) -> Batch:
    """Return the batch of `revert_documents`."""

    def plan(snapshot: DocumentSnapshot) -> Batch:
        batch = Batch()
        for id, change_vector in change_vectors.items():
            revision = snapshot.revision(change_vector, True)
            if revision is None or not snapshot.extension_count(Kind.REVISION, id, revision.name):
                raise OperationFailed(f"Revision with the cv {change_vector[:200]} doesn't exist (id: '{id[:200]}')")
            present = snapshot.head(id)
            present_vector = "" if present is None else present.change_vector
            if (expected or {}).get(id, present_vector) != present_vector:
                raise PreconditionFailed(f"the document '{id[:200]}' has changed, so nothing was reverted")
            if keeps_current and present is not None:
                batch.check(id, present_vector)
                force_revision(id, keeps_vector=True).add(batch)
            _add_revert(batch, snapshot, id, revision)
        return batch

    return await _read(database, plan)


async def write_revert(database: Database, plan: Callable[[], Awaitable[Batch]]) -> None:
    """Write the batch that `plan` returns, and plan again if another write has changed what it read."""
    for _ in range(limits.PREPARE_TRIES_MAX):
        with suppress(ConcurrencyError):
            await database.submit(await plan())
            return
    raise ConcurrencyError(
        f"a document was changed by other writers PREPARE_TRIES_MAX ({limits.PREPARE_TRIES_MAX}) times "
        "while it was being reverted"
    )


async def revert_all(
    database: Database, rules: RevisionRules, moment: int, collections: Collection[str], tally: Tally
) -> AsyncIterator[None]:
    """Revert documents to their state at `moment`, in ticks. Yields after each step.

    Documents that change while this runs are left alone, with a warning in `tally`.
    """
    if database.neighbours is not None:  # other shards may have their parts of a batch already
        await database.neighbours.wait_for_parts(database.next_timestamp())
    revert = _Revert(database, rules, moment, tally)
    async for heads in _newest_heads(database, collections, tally):
        await revert.write_each([head for head in heads if ticks_of(head) > moment])
        yield
    handovers = Handovers(revert.postponed, fits_at_once=revert.postponed_bytes <= limits.REVERT_STEP_SIZE_BYTES)
    for heads in handovers:
        await revert.write_together(heads, handovers)
        yield


class _Revert:
    """The steps of one `revert_all`. A document is given by the head of its newest revision."""

    def __init__(self, database: Database, rules: RevisionRules, moment: int, tally: Tally) -> None:
        self._database = database
        self._rules = rules
        self._moment = moment
        self._tally = tally
        self._last_etag = database.last_etag
        self.postponed: dict[bytes, StreamItem] = {}  # The documents whose earlier unique values are still taken.
        self.postponed_bytes = 0  # of their batches

    async def write_each(self, waiting: list[StreamItem]) -> None:
        while waiting:
            planned = await _read(self._database, partial(self._plan_each, waiting))
            await asyncio.gather(*(self._write(newest, batch) for newest, batch in planned))

    async def write_together(self, heads: list[StreamItem], handovers: Handovers[StreamItem]) -> None:
        batch = Batch()
        try:
            count = await _read(
                self._database, lambda snapshot: sum(self._add(batch, snapshot, head) for head in heads)
            )
            await self._database.submit(batch)
            self._tally.changed += count
        except (Conflict, SchemaViolation, HiddenValue, LimitExceeded) as error:
            if not handovers.will_retry(error.document_id if isinstance(error, DuplicateValue) else ""):
                self._warn(heads[0], error.message)

    def _plan_each(self, waiting: list[StreamItem], snapshot: DocumentSnapshot) -> list[tuple[StreamItem, Batch]]:
        planned = []
        size_bytes = 0
        while waiting and size_bytes < limits.REVERT_STEP_SIZE_BYTES:
            newest = waiting.pop()
            batch = Batch()
            if self._add(batch, snapshot, newest):
                planned.append((newest, batch))
                size_bytes += batch.size_bytes
        return planned

    def _add(self, batch: Batch, snapshot: DocumentSnapshot, newest: StreamItem) -> bool:
        """Add the commands that revert a document, or warn and return False."""
        earlier = history(snapshot, newest.id, before=self._moment)
        own = (revision for revision in earlier if not _is_imported_after(snapshot, revision, self._moment))
        target = next((revision for revision in own if not revision.item_flags & Flag.CONFLICTED), None)
        if reason := _reason_not_to_revert(snapshot, self._rules, newest, target, self._last_etag, self._moment):
            self._warn(newest, f"{reason}.")
            return False
        _add_revert(batch, snapshot, newest.id, target, self._moment)
        return True

    async def _write(self, newest: StreamItem, batch: Batch) -> None:
        size_bytes = batch.size_bytes
        try:
            if await self._database.submit(batch):
                self._tally.changed += 1
        except (Conflict, SchemaViolation, HiddenValue) as error:
            if isinstance(error, DuplicateValue) and len(self.postponed) < limits.HANDOVER_ITEMS_MAX:
                self.postponed[key_of(newest.id)] = newest
                self.postponed_bytes += size_bytes
            else:
                self._warn(newest, error.message)

    def _warn(self, newest: StreamItem, reason: str) -> None:
        self._tally.warn(newest.id, f"The document was left unchanged: {reason}")


def _is_imported_after(snapshot: DocumentSnapshot, revision: StreamItem, moment: int) -> bool:
    """Return whether a revision came with a dump after `moment`, whatever its own time is."""
    if not revision.item_flags & Flag.FROM_OLD:
        return False
    metadata = members_of(members_of(json_of(snapshot, revision, metadata_only=True))["@metadata"])
    imported_at = msgspec.json.decode(metadata.get(IMPORTED_AT, b"null"))
    return isinstance(imported_at, str) and wire_ticks_of(imported_at.encode()) > moment


def _reason_not_to_revert(
    snapshot: DocumentSnapshot,
    rules: RevisionRules,
    newest: StreamItem,
    target: StreamItem | None,
    last_etag: int,
    moment: int,
) -> str:
    """Return why a document cannot be reverted, or "" if it can.

    Without a `target` revision it would be deleted. That is safe only if its history goes back to its creation.
    """
    rule = rules.of(newest.collection)
    if rule is None or not rule.enabled:
        return "its collection keeps no revisions"
    present = snapshot.head(newest.id) or next(history(snapshot, newest.id), newest)
    if present.etag > last_etag:
        return "it has changed since the revert began"
    if target is None and not _begins_with_creation(snapshot, newest.id, moment):
        return "it has no revision of that time, and may be older than its revisions"
    return ""


def _begins_with_creation(snapshot: DocumentSnapshot, id: str, moment: int) -> bool:
    """Return whether a document's history goes back to its creation, apart from what was imported after `moment`."""
    start = 0
    while heads := snapshot.extensions(Kind.REVISION, id, start=start, count=limits.REVISIONS_STEP, bodies=False):
        for head in heads:
            if not _is_imported_after(snapshot, head, moment):
                return bool(head.item_flags & Flag.CREATION)
        start += len(heads)
    return False


def _add_revert(batch: Batch, snapshot: DocumentSnapshot, id: str, target: StreamItem | None, moment: int = 0) -> None:
    """Add the commands that restore a revision's content, attachments and counters.

    If `target` is None or records a deletion, the document is deleted instead.
    """
    batch.flags = Flag.REVERTED
    present = snapshot.get(id)
    if target is None or is_deletion(target):
        if present is not None:
            batch.delete(id, present.change_vector)
        return
    batch.check(id, "" if present is None else present.change_vector)
    json = json_of(snapshot, target)
    members = members_of(json)
    metadata = members_of(members["@metadata"])
    collection = collection_for_revert(snapshot, target)
    if collection != target.collection:
        metadata["@collection"] = msgspec.Raw(msgspec.json.encode(collection))
    if present is not None and present.collection != collection:
        batch.delete(id)
        present = None
    metadata.pop("@timeseries-snapshot", None)
    metadata.pop(IMPORTED_AT, None)
    counters = msgspec.json.decode(metadata.pop("@counters-snapshot", b"{}"), type=dict[str, int])
    extension_commands: list[ExtensionCommand] = []
    if not target.item_flags & Flag.CONFLICTED:  # A conflict's revision does not list the document's extensions.
        extension_commands += _attachment_changes(id, b"{}" if present is None else present.json, json)
        extension_commands += _counter_changes(
            id, snapshot.extensions(Kind.COUNTER, id) if present else [], counters, moment
        )
    if extension_commands:
        # Extension commands need an existing document, so put a stub first. Only the final put may create a revision,
        # because more would push older ones out of the history.
        batch.flags = Flag.INTERIM
        batch.put(target.id, msgspec.json.encode({"@metadata": metadata}))
        for command in extension_commands:
            command.add(batch)
    batch.flags = Flag.REVERTED | target.item_flags & Flag.ARCHIVED
    batch.put(target.id, msgspec.json.encode({**members, "@metadata": metadata}))


def _attachment_changes(id: str, present_json: bytes, wanted_json: bytes) -> list[ExtensionCommand]:
    present, wanted = set(listed_attachments(present_json, "")), set(listed_attachments(wanted_json, ""))
    return [delete_attachment(id, attachment.name) for attachment in sorted(present - wanted)] + [
        put_attachment(id, attachment.name, attachment.content_type, Upload(attachment.content, b""))
        for attachment in sorted(wanted - present)
    ]


def _counter_changes(id: str, rows: list[StreamItem], wanted: dict[str, int], moment: int) -> list[ExtensionCommand]:
    """Return the command that restores the counters to `wanted`, if any differ.

    An increment creates no revision, so the revision's value may be older than `moment`. A counter that has not changed
    since `moment` therefore keeps its current value.
    """
    changed_at = {Counter.of(row).name: moment_ticks(row.last_modified, "a counter's time") for row in rows}
    changes = [(CounterAction.DELETE, name, 0) for name in changed_at if name not in wanted]
    changes += [(CounterAction.PUT, name, value) for name, value in wanted.items()]
    changes = [(action, name, value) for action, name, value in changes if changed_at.get(name, NO_LIMIT) > moment]
    return [counter_command(id, changes)] if changes else []
