"""Deletes by id that commit only while their documents are in a given collection, which a rename may change.

Such a delete expects the version in which the client has seen the document. The caller has not asked for that version,
so after any other change than a move, the write is repeated with the new one.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from pynori import limits
from pynori.api.backend import Backend, Command, Load, Transaction
from pynori.api.names import folded
from pynori.api.records import Written
from pynori.api.results import read_answer, received
from pynori.errors import CollectionMismatch, ConcurrencyError

Versions = dict[str, str]  # change vectors by folded ids; "" for a missing document


class MemberDelete(Command, frozen=True):
    """A delete through a collection. `write_with_members` fills in `expected`."""

    collection: str = ""
    seen_version: str = ""


def write_with_members(
    backend: Backend, transaction: Transaction, write: Callable[[Transaction], Sequence[Written]]
) -> Sequence[Written]:
    """Write a batch. Raises CollectionMismatch if the document of a `MemberDelete` is in another collection."""
    deletes = [command for command in transaction.commands if type(command) is MemberDelete]
    if not deletes:
        return write(transaction)
    versions = {folded(delete.id): delete.seen_version for delete in deletes}
    for _ in range(limits.UPDATE_TRIES_MAX):
        try:
            return write(_expecting(versions, transaction.commands))
        except ConcurrencyError:
            latest = _read_versions(backend, deletes)
            if latest == versions:
                raise
            versions = latest
    raise ConcurrencyError(f"other writes changed a document to delete in each of {limits.UPDATE_TRIES_MAX} attempts")


def _expecting(versions: Versions, commands: Sequence[Command]) -> Transaction:
    """Let the first command for each id expect its version. A delete cannot expect a free id, so that gets a check."""
    transaction = Transaction()
    remaining = dict(versions)
    for command in commands:
        version = remaining.pop(folded(command.id), None)
        if version == "":
            transaction.checks[command.id] = version
        transaction.add(replace(command, expected=version) if version and command.expected is None else command)
    return transaction


def _read_versions(backend: Backend, deletes: Sequence[MemberDelete]) -> Versions:
    by_id = {folded(delete.id): delete for delete in deletes}
    response = backend.ask_latest(Load(tuple(delete.id for delete in by_id.values())))
    versions = dict.fromkeys(by_id, "")
    for stored in filter(None, map(received, read_answer(response).results)):
        collection = by_id[folded(stored.id)].collection
        if folded(stored.collection) != folded(collection):
            raise CollectionMismatch(
                f"document '{stored.id}' was to be deleted from '{collection}', but is now in '{stored.collection}'"
            )
        versions[folded(stored.id)] = stored.change_vector
    return versions
