"""Stops a migration that would run twice, or miss its documents, because a name has changed.

A record is found by the names of its migration and its collection. Two things outlast a change of those: the
fingerprints of the function, which a record has from its start, and the *forwarding* that a renamed collection leaves.
`history.py` compares a list with the fingerprints. This module does so for a migration that has no list.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori.api.backend import Backend
from pynori.api.forwardings import later_names
from pynori.api.migrations.definitions import Migration
from pynori.api.migrations.exact_fingerprints import exact_fingerprint_of
from pynori.api.migrations.history import Record, is_renamed, key_of, read_history
from pynori.api.migrations.rename import Rename
from pynori.api.names import folded
from pynori.documents.collection_names import forwarding_id
from pynori.errors import InvalidArgument
from pynori.runtime.reporting.callers import warn_caller


def _has_documents(backend: Backend, collection: str) -> bool:
    return bool(list(backend.scan(None, collection, "", 0, 1, False)))


def check_collection(backend: Backend, migration: Migration, warns: bool = True) -> None:
    """Refuse an unfinished migration of a collection that was renamed. Only warn if the old name is in use again."""
    old_name = migration.collection
    new_names = later_names(backend, old_name)
    if not new_names or not _has_documents(backend, new_name := new_names[-1]):
        return
    message = (
        f"the migration '{migration.name}' would miss the documents that were renamed from '{old_name}' to "
        f"'{new_name}'. Name '{new_name}' in all their migrations; the finished ones do not run again. If "
        f"'{old_name}' is another collection now, delete the document '{forwarding_id(old_name)}'."
    )
    if not _has_documents(backend, old_name):
        raise InvalidArgument(message)
    if warns:
        warn_caller(message, UserWarning)


def warn_of_unrelated_list(backend: Backend, migrations: Sequence[Migration]) -> None:
    """Warn if a list shares nothing with an earlier one for its collections, so that no order can reveal a new name."""
    history = read_history(backend)
    listed_keys = set(map(key_of, migrations))
    if any(key_of(state) in listed_keys for state, _ in history):
        return
    # The last one for each collection remains.
    former_names = {folded(state.collection): state.name for state, record in history if record.position}
    for migration in migrations:
        former_name = former_names.get(folded(migration.collection))
        if former_name is not None and not isinstance(migration.change, Rename):
            message = (
                f"the list has none of the recorded migrations, such as '{former_name}', so '{migration.name}' runs "
                "as a new one. Never rename a migration, and keep at least the latest finished one in the list."
            )
            warn_caller(message, UserWarning)
            return


def admit_single(backend: Backend, migration: Migration, is_named: bool) -> bool:
    """Return whether a new migration of `Collection.migrate` is to run. Raises InvalidArgument."""
    history = read_history(backend)
    if any(key_of(state) == key_of(migration) for state, _ in history):  # Another caller has just begun it.
        return True
    alike = {state.name: record for state, record in history if is_renamed(migration, state, record)}
    finished = {name: record for name, record in alike.items() if record.finished}
    exact = exact_fingerprint_of(migration.change)
    former = next((name for name, record in finished.items() if exact and record.exact_fingerprint == exact), None)
    if former is not None and not is_named:
        message = (
            f"the migration '{migration.name}' has the code of '{former}', which has finished, and is skipped. "
            f"To run it again, pass a new name=. To skip it without this warning, pass name='{former}'."
        )
        warn_caller(message, UserWarning)
        return False
    for state, record in history:
        if not record.finished and folded(state.collection) == folded(migration.collection):
            is_renamed_function = not is_named and state.name in alike and _may_be_equal(record, exact)
            _check_half_done(migration, state.name, is_renamed_function)
    if finished and not is_named:
        message = (
            f"the migration '{migration.name}' resembles '{min(finished)}', which has finished, and runs as a new one. "
            "When you rename a function, pass its former name as name=."
        )
        warn_caller(message, UserWarning)
    return True


def _may_be_equal(record: Record, exact: str | None) -> bool:
    return exact is None or record.exact_fingerprint in (None, exact)


def _check_half_done(migration: Migration, half_done_name: str, is_renamed_function: bool) -> None:
    """Refuse to begin again what is half done. Only warn of another function, or if the program has chosen a name."""
    if is_renamed_function:
        raise InvalidArgument(
            f"the migration '{migration.name}' has the function of '{half_done_name}', which is half done, and would "
            f"change its first documents twice. Pass name='{half_done_name}' to resume that one."
        )
    message = (
        f"the migration '{migration.name}' begins at the first document, although '{half_done_name}' is half done. "
        f"The same function would change some documents twice. To resume that one, pass name='{half_done_name}'."
    )
    warn_caller(message, UserWarning)
