"""Deletes the extensions of an expired document in steps, if its deletion with them exceeds a strong commit.

Each step expects the version that the one before has left, and that must still have the same expiry. So the steps end
as soon as a client renews the document.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Final

from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore, StoredDocument

from pynori.documents.attachments import Attachment, delete_attachment
from pynori.documents.counters import Counter, CounterAction, counter_command
from pynori.documents.kinds import ExtensionCommand, Flag, Kind
from pynori.documents.revisions import RevisionRules, delete_revisions
from pynori.documents.series.commands import SeriesChange
from pynori.documents.series.reads import Series, metadata_of
from pynori.errors import Conflict, with_our_errors

# A deleted row has about 1 KB at most, and a step may also write the document again, which has up to 64 MB.
_ROWS_STEP: Final = 32_768
_ATTACHMENTS_STEP: Final = 64  # Each has a command of its own, for which the writer lists all the others.


async def delete_extensions(
    store: DocumentStore,
    head: StoredDocument,
    rules: RevisionRules | None,
    write: Callable[[Batch], Awaitable[object]],
) -> StoredDocument | None:
    """Delete what would end with a document, and return its version after that, or None if there was nothing.

    Raises Conflict if the document is renewed or deleted meanwhile.
    """
    rule = None if rules is None else rules.of(head.collection)
    purges_revisions = rule is not None and rule.enabled and rule.purge_on_delete
    expiry = _read_expiry(store, head)
    present, batch = _next_step(store, head.id, expiry, purges_revisions)
    if batch is None:
        return None
    while batch is not None:
        await write(batch)
        present, batch = _next_step(store, head.id, expiry, purges_revisions)
    return present


@with_our_errors
def _read_expiry(store: DocumentStore, head: StoredDocument) -> object:
    with closing(DocumentSnapshot(store)) as snapshot:
        present = snapshot.head(head.id)
        if present is None or present.change_vector != head.change_vector:
            raise _overtaken(head.id)
        return _expiry_of(snapshot, head.id)


@with_our_errors
def _next_step(
    store: DocumentStore, id: str, expiry: object, purges_revisions: bool
) -> tuple[StoredDocument, Batch | None]:
    """Return the present version of a document, and the batch of the next step, or None if it needs no more."""
    with closing(DocumentSnapshot(store)) as snapshot:
        present = snapshot.head(id)
        if present is None or _expiry_of(snapshot, id) != expiry:
            raise _overtaken(id)
        commands = _next_deletions(snapshot, id, purges_revisions)
    if not commands:
        return present, None
    batch = Batch()
    batch.check(id, present.change_vector)
    batch.flags = Flag.INTERIM  # The versions between the steps get no revisions.
    for command in commands:
        command.add(batch)
    return present, batch


def _next_deletions(snapshot: DocumentSnapshot, id: str, purges_revisions: bool) -> list[ExtensionCommand]:
    for name in metadata_of(snapshot, id).get("@timeseries") or ():
        extent = Series(snapshot, id, name).extent(count=_ROWS_STEP)
        if extent.entries:
            return [SeriesChange(id, name, by_policy=True).delete(high=extent.last).command()]
    if counters := snapshot.extensions(Kind.COUNTER, id, count=_ROWS_STEP):
        return [counter_command(id, [(CounterAction.DELETE, Counter.of(row).name, 0) for row in counters])]
    if attachments := snapshot.extensions(Kind.ATTACHMENT, id, count=_ATTACHMENTS_STEP):
        return [delete_attachment(id, Attachment.of(row.body, "").name) for row in attachments]
    if purges_revisions and (revisions := snapshot.extensions(Kind.REVISION, id, count=_ROWS_STEP, bodies=False)):
        return [delete_revisions(id, revisions)]
    return []


def _expiry_of(snapshot: DocumentSnapshot, id: str) -> object:
    metadata = metadata_of(snapshot, id)
    return metadata.get("@expires"), metadata.get("@ttl")


def _overtaken(id: str) -> Conflict:
    return Conflict(f"document '{id}' was written while it expired")
