"""The steps that run when a database is opened, by a server or as an embedded folder."""

from __future__ import annotations

from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from pynori_core.base import EngineError
from pynori_core.documents import TABLES_FORMAT_LATEST, Batch, DocumentSnapshot, DocumentStore

from pynori import limits
from pynori.documents.kinds import Kind, note_command
from pynori.errors import with_our_errors
from pynori.security.keys import Key
from pynori.upgrade.steps import Step, Work, pending_steps, run_steps

_COMMIT_BYTES: Final = 262_144  # for a few pages, in the journal and in the data file
_FORMAT_WITH_PRESENT_KEYS: Final = 4


def _find_old_tables(store: DocumentStore) -> Work | None:
    if store.format == TABLES_FORMAT_LATEST:
        return None
    summary = f"raise the tables from format {store.format} to {TABLES_FORMAT_LATEST}"
    if store.format < _FORMAT_WITH_PRESENT_KEYS:
        summary += ", which reads all ids once"
    return Work(summary, _COMMIT_BYTES)


DATABASE_STEPS: Final[tuple[Step[DocumentStore], ...]] = (
    # The engine has this one, in `documents/upgrade.pyx`, because its C interface opens databases without Python.
    Step("tables", _find_old_tables, DocumentStore.upgrade),
)


def is_old_but_readable(directory: Path, key: Key | None) -> bool:
    """Return whether opening a folder for writing would run a step, although it can be read as it is."""
    try:
        with closing(DocumentStore.open(str(directory), "A", key=key, read_only=True)) as store:
            return any(pending_steps(DATABASE_STEPS, store))
    except EngineError:  # It is too old for that, or in use or damaged, which the caller's own opening reports.
        return False


def open_upgraded(
    directory: Path, node_tag: str, *, key: Key | None, allow_unsafe_filesystem: str | None = None
) -> DocumentStore:
    """Open a database for writing, and run its steps. Blocks. Raises the errors of the engine."""
    store = DocumentStore.open(
        str(directory), node_tag, key=key, allow_unsafe_filesystem=allow_unsafe_filesystem, upgrade=False
    )
    try:
        run_steps(DATABASE_STEPS, store, directory)
    except BaseException:
        with suppress(EngineError):  # The step's failure is the one to report.
            store.close()
        raise
    return store


@with_our_errors
def expiry_note_deletions(store: DocumentStore) -> Batch:
    """Return a batch that drops some of the notes in which sweeps kept the times of expiry before the schedule."""
    batch = Batch()
    with DocumentSnapshot(store) as snapshot:
        for note in snapshot.extensions(Kind.NOTE, "due/expiration", count=limits.TIME_RULE_DOCUMENTS_STEP):
            note_command(note.id, note.name, b"").add(batch)
    return batch
